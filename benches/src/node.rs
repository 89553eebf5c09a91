//! The node under load.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use abide::ServerBuilder;
use anyhow::{Context as _, bail};

use crate::role::Role;

/// Runs a node configured like any [`abide::Server`]. With `attached`, it exits when standard input closes, so it
/// cannot outlive its parent.
pub fn serve(bind: fn(ServerBuilder) -> ServerBuilder, attached: bool) -> ExitCode {
    if attached {
        std::thread::spawn(|| {
            let _ = std::io::stdin().read_to_end(&mut Vec::new());
            std::process::exit(0);
        });
    }
    bind(abide::Server::builder()).serve()
}

/// Returns the flags for a node on free ports.
#[must_use]
pub fn flags(data: &Path, partitions: u32, more: &[String]) -> Vec<String> {
    let mut flags: Vec<String> =
        ["--ingress", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--data"]
            .map(Into::into)
            .into();
    flags.push(data.display().to_string());
    flags.extend(["--partitions".into(), partitions.to_string()]);
    flags.extend_from_slice(more);
    flags
}

/// A node process that is killed on drop.
pub struct NodeProcess {
    child: Child,
    /// Stays open because the node may print more.
    _output: BufReader<ChildStdout>,
    pub ingress: SocketAddr,
    pub admin: SocketAddr,
    pub peer: SocketAddr,
    /// Time until the process printed its addresses.
    pub start: Duration,
}

impl NodeProcess {
    /// Starts a node and waits until it is ready.
    pub fn start(flags: &[String]) -> anyhow::Result<Self> {
        Self::start_command(Role::Node.command()?, flags)
    }

    /// Like [`NodeProcess::start`], with the command of any build and any role that serves.
    pub fn start_command(mut command: Command, flags: &[String]) -> anyhow::Result<Self> {
        let started = Instant::now();
        let mut child =
            command.args(flags).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("starting the node")?;
        let mut output = BufReader::new(child.stdout.take().context("the output of the node")?);
        let mut ingress = None;
        let mut admin = None;
        let mut peer = None;
        let mut line = String::new();
        while output.read_line(&mut line).context("reading the output of the node")? > 0 {
            match line.split_once("http://").or_else(|| line.split_once("https://")) {
                Some((name, addr)) if name.trim() == "ingress" => ingress = Some(addr.trim().parse()?),
                Some((name, addr)) if name.trim() == "admin" => admin = Some(addr.trim().parse()?),
                _ => {}
            }
            if let Some(addr) = line.strip_prefix("peer ") {
                peer = Some(addr.trim().parse()?);
            }
            if let (Some(ingress), Some(admin), Some(peer)) = (ingress, admin, peer) {
                return Ok(Self { child, _output: output, ingress, admin, peer, start: started.elapsed() });
            }
            line.clear();
        }
        let status = child.wait();
        bail!("the node ended before it served: {status:?}")
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // The data folder is discarded, so no clean shutdown is needed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
