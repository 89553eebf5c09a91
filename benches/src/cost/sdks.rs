//! Runs the same services with each of Restate's SDKs. `ops/ci/sdks.sh` installs them.

use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::Args;
use crate::load::http1::Connection;

const START_TIME_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
pub(super) enum ServiceSdk {
    TypeScript,
    Python,
    Rust,
}

impl ServiceSdk {
    /// Rust is last, because its services have more handlers and a registration must not remove any.
    pub(super) const ALL: [Self; 3] = [Self::TypeScript, Self::Python, Self::Rust];

    fn command(self, address: SocketAddr, args: &Args) -> anyhow::Result<Command> {
        let repository = std::env::current_dir()?;
        let samples = repository.join("samples/services");
        let program = match (self, &args.service) {
            (Self::TypeScript, _) => samples.join("typescript/node_modules/.bin/node"),
            (Self::Python, _) => samples.join("python/.venv/bin/hypercorn"),
            (Self::Rust, None) => samples.join("rust/target/debug/cashback"),
            (Self::Rust, Some(program)) => repository.join(program),
        };
        let mut command = Command::new(program);
        match self {
            Self::TypeScript => command.arg("cashback.cjs").env("NODE_PATH", samples.join("typescript/node_modules")),
            Self::Python => command.args(["--workers=0", &format!("--bind={address}"), "cashback:app"]),
            Self::Rust => command.env("BIND_IP", address.ip().to_string()),
        };
        command.current_dir(repository.join("tests/e2e/services"));
        command.env("PORT", address.port().to_string()).env("RESTATE_LOGGING", "ERROR");
        Ok(command)
    }
}

/// A service process that is killed on drop.
pub(super) struct SdkProcess(Child);

impl SdkProcess {
    /// Starts the services and registers them, so that they receive all new calls.
    pub(super) async fn deploy(sdk: ServiceSdk, admin: SocketAddr, args: &Args) -> anyhow::Result<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let child = sdk.command(address, args)?.stdout(Stdio::null()).spawn();
        let process = Self(child.with_context(|| format!("starting {sdk:?}; run ops/ci/sdks.sh in this folder"))?);
        let body = json!({ "uri": format!("http://{address}") }).to_string();
        let mut connection = Connection::open(admin).await?;
        let deadline = Instant::now() + START_TIME_MAX;
        loop {
            let (status, response) = connection.post("/deployments", &body).await?;
            if status == 201 {
                return Ok(process);
            }
            ensure!(Instant::now() < deadline, "registering {sdk:?}: {}", String::from_utf8_lossy(response));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

impl Drop for SdkProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
