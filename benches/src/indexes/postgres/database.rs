//! The schema of one run, and the nodes that project into it.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::Value;
use tokio_postgres::{Client, NoTls};

use crate::app::now_us;
use crate::indexes::subject::SubjectNode;
use crate::load::http1::Connection;
use crate::role::Role;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PASS_TIMEOUT: Duration = Duration::from_secs(3_600);

pub(super) struct BenchDatabase {
    connection: String,
    pub(super) schema: String,
}

impl BenchDatabase {
    pub(super) async fn connect(connection: &str) -> anyhow::Result<Self> {
        let database = Self { connection: connection.to_owned(), schema: format!("bench_{}", now_us()) };
        database.client().await?;
        Ok(database)
    }

    pub(super) async fn client(&self) -> anyhow::Result<Client> {
        let (client, socket) = tokio_postgres::connect(&self.connection, NoTls).await?;
        tokio::spawn(socket);
        Ok(client)
    }

    pub(super) async fn clear(&self) -> anyhow::Result<()> {
        Ok(self.client().await?.batch_execute(&format!("DROP SCHEMA IF EXISTS {} CASCADE", self.schema)).await?)
    }

    /// Keeps a projection from creating the schema until the client is dropped.
    pub(super) async fn hold_schema(&self) -> anyhow::Result<Client> {
        let client = self.client().await?;
        client.batch_execute(&format!("BEGIN; CREATE SCHEMA {}", self.schema)).await?;
        Ok(client)
    }

    /// Empties the schema, and returns the command of a node that projects its orders there.
    pub(super) async fn projecting_node(&self) -> anyhow::Result<Command> {
        self.clear().await?;
        let mut command = Role::PlainOrders.command()?;
        command.env("ABIDE_POSTGRES__SERVICES", "Order");
        command.env("ABIDE_POSTGRES__URL", &self.connection);
        command.env("ABIDE_POSTGRES__SCHEMA", &self.schema);
        // The defaults grow with the machine. A small pass would not fill them, and would seem to need less memory.
        command.env("ABIDE_STORAGE__OVERLAY_BYTES", "16 MiB");
        command.env("ABIDE_STORAGE__CACHE_BYTES", "24 MiB");
        Ok(command)
    }
}

/// Calls `sample` repeatedly until the node's projection has caught up.
pub(super) async fn wait_until_current(node: &SubjectNode, mut sample: impl FnMut()) -> anyhow::Result<()> {
    let mut admin = Connection::open(node.process.admin).await?;
    let start = Instant::now();
    loop {
        sample();
        let list: Value = serde_json::from_str(admin.get("/projections").await?)?;
        let status = &list["projections"][0]["status"];
        if status == "current" {
            return Ok(());
        }
        ensure!(status != "failing" && start.elapsed() < PASS_TIMEOUT, "the projection does not catch up: {list}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
