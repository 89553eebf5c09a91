//! A single node under measurement.

use std::cell::RefCell;
use std::path::Path;
use std::process::Command;
use std::rc::Rc;

use tempfile::TempDir;
use tokio::task::JoinSet;

use super::{Args, PARTITIONS};
use crate::load::http1::Connection;
use crate::node::{self, NodeProcess};
use crate::role::{self, Role};

/// A request that differs only in the object's key.
#[derive(Clone, Copy)]
pub(super) struct KeyedCall {
    service: &'static str,
    handler: &'static str,
    body: &'static str,
}

impl KeyedCall {
    pub(super) const ADD: Self = Self { service: "Counter", handler: "add", body: "1" };
    pub(super) const OPEN: Self = Self { service: "Order", handler: "open", body: "" };
    pub(super) const TOGGLE: Self = Self { handler: "toggle", ..Self::OPEN };
    pub(super) const CLOSE: Self = Self { handler: "close", ..Self::OPEN };
    pub(super) const VISIT: Self = Self { handler: "visit", ..Self::OPEN };
}

pub(super) struct SubjectNode {
    pub(super) process: NodeProcess,
    flags: Vec<String>,
    callers: u16,
    data: TempDir,
}

impl SubjectNode {
    pub(super) fn start(command: Command, args: &Args) -> anyhow::Result<Self> {
        Self::start_in(new_folder()?, command, args)
    }

    /// Kills the node, and starts the build of `role` on its data and on a copy.
    pub(super) fn duplicate(self, role: Role, args: &Args) -> anyhow::Result<[Self; 2]> {
        drop(self.process);
        let copy = new_folder()?;
        let status = Command::new("cp").arg("-R").arg(self.data.path().join("node")).arg(copy.path()).status()?;
        anyhow::ensure!(status.success(), "cannot copy the data folder");
        Ok([Self::start_in(self.data, role.command()?, args)?, Self::start_in(copy, role.command()?, args)?])
    }

    fn start_in(data: TempDir, command: Command, args: &Args) -> anyhow::Result<Self> {
        let flags = node::flags(&data.path().join("node"), PARTITIONS, &args.node);
        Ok(Self { process: NodeProcess::start_command(command, &flags)?, flags, callers: args.callers, data })
    }

    /// Starts a node and opens the orders `0..count`.
    pub(super) async fn with_orders(role: Role, count: u64, args: &Args) -> anyhow::Result<Self> {
        let node = Self::start(role.command()?, args)?;
        if role == Role::IndexedOrders {
            // A query waits for the index, so no order is left to a backfill.
            node.connect().await?.get(super::queries::OPEN_COUNT).await?;
        }
        node.call_each(KeyedCall::OPEN, 0..count).await?;
        Ok(node)
    }

    /// Kills the node and starts the build of `role` on its data.
    pub(super) fn restart(self, role: Role) -> anyhow::Result<Self> {
        self.restart_with(role.command()?)
    }

    pub(super) fn restart_with(self, command: Command) -> anyhow::Result<Self> {
        self.restart_after(|_| Ok(()), command)
    }

    /// Like [`Self::restart_with`], and lets `edit` change the data folder while the node is down.
    pub(super) fn restart_after(
        self,
        edit: impl FnOnce(&Path) -> anyhow::Result<()>,
        command: Command,
    ) -> anyhow::Result<Self> {
        drop(self.process);
        edit(&self.data.path().join("node"))?;
        Ok(Self { process: NodeProcess::start_command(command, &self.flags)?, ..self })
    }

    pub(super) async fn connect(&self) -> anyhow::Result<Connection> {
        Connection::open(self.process.ingress).await
    }

    /// Sends `call` to each of `keys` in a closed loop. Returns the number of calls.
    pub(super) async fn call_each(
        &self,
        call: KeyedCall,
        keys: impl Iterator<Item = u64> + 'static,
    ) -> anyhow::Result<u64> {
        let keys = Rc::new(RefCell::new(keys));
        let mut callers = JoinSet::new();
        for _ in 0..self.callers {
            let mut connection = self.connect().await?;
            let keys = Rc::clone(&keys);
            callers.spawn_local(async move {
                let next = || keys.borrow_mut().next();
                let mut count = 0_u64;
                while let Some(key) = next() {
                    connection.call(&format!("/{}/k{key}/{}", call.service, call.handler), call.body).await?;
                    count += 1;
                }
                anyhow::Ok(count)
            });
        }
        callers.join_all().await.into_iter().sum()
    }
}

fn new_folder() -> anyhow::Result<TempDir> {
    Ok(tempfile::Builder::new().prefix("bench-indexes-").tempdir_in(role::scratch()?)?)
}
