//! Lets one executable run as any of the benchmark programs.
//!
//! `cargo run --bin` builds one program, but a suite also needs a load generator and a node. The program therefore
//! spawns itself with the role in [`VARIABLE`].

use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::Context as _;

use crate::{
    app, cluster, collections, cost, growth, indexes, load, node, orders, queues, restore, suite, transactions, watch,
};

pub const VARIABLE: &str = "BENCH_ROLE";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Node,
    Load,
    Orders,
    Suite,
    Cluster,
    Cost,
    Growth,
    Queues,
    Restore,
    Collections,
    Watch,
    Indexes,
    #[cfg(feature = "postgres")]
    Postgres,
    /// The two nodes of [`indexes`].
    PlainOrders,
    IndexedOrders,
    Transactions,
    /// The node of [`transactions`].
    Accounts,
}

impl Role {
    fn word(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Load => "load",
            Self::Orders => "orders",
            Self::Suite => "suite",
            Self::Cluster => "cluster",
            Self::Cost => "cost",
            Self::Growth => "growth",
            Self::Queues => "queues",
            Self::Restore => "restore",
            Self::Collections => "collections",
            Self::Watch => "watch",
            Self::Indexes => "indexes",
            #[cfg(feature = "postgres")]
            Self::Postgres => "postgres",
            Self::PlainOrders => "plain-orders",
            Self::IndexedOrders => "indexed-orders",
            Self::Transactions => "transactions",
            Self::Accounts => "accounts",
        }
    }

    /// Returns a command that runs this executable in this role.
    pub fn command(self) -> anyhow::Result<Command> {
        Ok(self.command_of(&std::env::current_exe().context("finding this program")?))
    }

    /// Returns a command that runs a benchmark program of any build in this role.
    #[must_use]
    pub fn command_of(self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env(VARIABLE, self.word());
        command
    }
}

/// Runs the role in [`VARIABLE`], or `own` if it is unset.
pub fn main(own: Role) -> ExitCode {
    let named = std::env::var(VARIABLE).ok();
    let roles = [
        Role::Node,
        Role::Load,
        Role::Orders,
        Role::Suite,
        Role::Cluster,
        Role::Cost,
        Role::Growth,
        Role::Queues,
        Role::Restore,
        Role::Collections,
        Role::Watch,
        Role::Indexes,
        #[cfg(feature = "postgres")]
        Role::Postgres,
        Role::PlainOrders,
        Role::IndexedOrders,
        Role::Transactions,
        Role::Accounts,
    ];
    let role = named.as_deref().and_then(|named| roles.into_iter().find(|role| role.word() == named));
    let result = match role.unwrap_or(own) {
        // A spawned node exits with its parent.
        Role::Node => return node::serve(app::bind, named.is_some()),
        Role::PlainOrders => return node::serve(indexes::app::bind_plain, named.is_some()),
        Role::IndexedOrders => return node::serve(indexes::app::bind_indexed, named.is_some()),
        Role::Accounts => return node::serve(transactions::app::bind, named.is_some()),
        Role::Load => load::main(),
        Role::Orders => orders::main(),
        Role::Suite => suite::main(),
        Role::Cluster => cluster::main(),
        Role::Cost => cost::main(),
        Role::Growth => growth::main(),
        Role::Queues => queues::main(),
        Role::Restore => restore::main(),
        Role::Collections => collections::main(),
        Role::Watch => watch::main(),
        Role::Indexes => indexes::main(),
        Role::Transactions => transactions::main(),
        #[cfg(feature = "postgres")]
        Role::Postgres => indexes::postgres::main(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the default parent of data folders. It is next to the executable because `/tmp` is often not a real disk.
pub fn scratch() -> anyhow::Result<std::path::PathBuf> {
    let program = std::env::current_exe().context("finding this program")?;
    Ok(program.parent().map_or_else(|| Path::new(".").to_owned(), Path::to_owned))
}
