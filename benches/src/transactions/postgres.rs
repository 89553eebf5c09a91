//! Runs the same transfers with `pgbench`, on temporary servers beside the nodes' data folders.
//!
//! The servers listen only on sockets in their private folder, so they need neither free ports nor a password.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

use super::{BUSY_CALLERS, LoadFigures, PostgresSetup, TransactionArgs, TransferFigures};
use crate::cost::median;
use crate::role;

/// The user and group of the servers in a run as root, because Postgres refuses root.
const NOBODY: u32 = 65_534;
/// Debian keeps the servers' programs outside of `PATH`, in one folder per version.
const DEBIAN_VERSIONS: &str = "/usr/lib/postgresql";
/// The default port. It only names the primary's socket.
const FIRST_PORT: usize = 5_432;
const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Locks the rows in one order, and takes one round trip, like a transaction of the nodes.
const TRANSFER: &str = r"
\set payee random(0, :payees - 1)
\set payer (:payee + random(1, :accounts - 1)) % :accounts
\set low least(:payer, :payee)
\set high greatest(:payer, :payee)
\set amount case when :low = :payee then 1 else -1 end
\startpipeline
BEGIN;
UPDATE account SET balance = balance + :amount, postings = postings + 1 WHERE id = :low RETURNING balance;
UPDATE account SET balance = balance - :amount, postings = postings + 1 WHERE id = :high RETURNING balance;
COMMIT;
\endpipeline
";

/// Dropping it stops the servers and deletes their data.
pub(super) struct ScratchPostgres {
    /// The primary is first. A server's index names its data folder.
    servers: Vec<Child>,
    folder: TempDir,
    is_root: bool,
}

impl ScratchPostgres {
    pub(super) fn start(setup: PostgresSetup, args: &TransactionArgs) -> anyhow::Result<Self> {
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let folder = tempfile::Builder::new().prefix("pg-").permissions(private).tempdir_in(role::scratch()?)?;
        let is_root = folder.path().metadata()?.uid() == 0;
        if is_root {
            chown(folder.path(), Some(NOBODY), Some(NOBODY))?;
        }
        fs::write(folder.path().join("transfer.sql"), TRANSFER)?;
        let mut postgres = Self { servers: Vec::new(), folder, is_root };
        output_of(postgres.command("initdb").args(["--pgdata=0", "--username=postgres", "--auth=trust"]))?;
        postgres.add_server(args)?;
        postgres.wait_for("SHOW synchronous_commit", "on")?;
        postgres.query("CREATE TABLE account (id int PRIMARY KEY, balance bigint, postings bigint)")?;
        postgres.query(&format!("INSERT INTO account SELECT generate_series(0, {}), 0, 0", args.accounts - 1))?;
        postgres.query("VACUUM ANALYZE account")?;
        if setup == PostgresSetup::Quorum {
            for data in ["--pgdata=1", "--pgdata=2"] {
                output_of(postgres.command("pg_basebackup").args([
                    data,
                    "--write-recovery-conf",
                    "--checkpoint=fast",
                ]))?;
                postgres.add_server(args)?;
            }
            postgres.query("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'")?;
            postgres.query("SELECT pg_reload_conf()")?;
            postgres.wait_for("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", "2")?;
        }
        Ok(postgres)
    }

    pub(super) fn measure(&self, args: &TransactionArgs) -> anyhow::Result<TransferFigures> {
        let figures = TransferFigures {
            one_caller: self.load(1, args.accounts, args)?,
            all_accounts: self.load(args.connections, args.accounts, args)?,
            busy_account: self.load(BUSY_CALLERS, 1, args)?,
        };
        ensure!(self.query("SELECT sum(balance) FROM account")? == "0", "the total in Postgres has changed");
        Ok(figures)
    }

    fn load(&self, connections: u16, payees: u32, args: &TransactionArgs) -> anyhow::Result<LoadFigures> {
        let flags = format!(
            "--no-vacuum --protocol=prepared --file=transfer.sql --log --client={connections} --time={} \
             --define=accounts={} --define=payees={payees}",
            args.seconds, args.accounts
        );
        let pgbench = self.command("pgbench").args(flags.split(' ')).stdout(Stdio::piped()).spawn()?;
        let log = self.folder.path().join(format!("pgbench_log.{}", pgbench.id()));
        let output = pgbench.wait_with_output()?;
        ensure!(output.status.success(), "pgbench ended with {}", output.status);
        let report = String::from_utf8(output.stdout)?;
        let rate = report.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
        // The third column is the latency in µs.
        let latencies: Option<Vec<f64>> =
            fs::read_to_string(log)?.lines().map(|line| line.split(' ').nth(2)?.parse().ok()).collect();
        Ok(LoadFigures {
            median_us: median(latencies.context("pgbench logged a failed transfer")?),
            per_second: rate.context("pgbench reported no rate")?,
        })
    }

    fn add_server(&mut self, args: &TransactionArgs) -> anyhow::Result<()> {
        let index = self.servers.len();
        // The log must stay until a standby has connected.
        let flags = format!(
            "-D {index} --port={} --listen_addresses= --max_connections={} --fsync=on --synchronous_commit=on \
             --wal_keep_size=128MB",
            FIRST_PORT + index,
            args.connections + 2 * BUSY_CALLERS
        );
        let log = File::options().create(true).append(true).open(self.folder.path().join("log"))?;
        let mut server = self.command("postgres");
        server.args(flags.split(' ')).arg("-k").arg(self.folder.path()).stderr(log);
        self.servers.push(server.spawn()?);
        Ok(())
    }

    fn wait_for(&self, sql: &str, expected: &str) -> anyhow::Result<()> {
        let start = Instant::now();
        while !self.query(sql).is_ok_and(|found| found == expected) {
            let log = fs::read_to_string(self.folder.path().join("log"))?;
            ensure!(start.elapsed() < START_TIMEOUT, "Postgres does not start:\n{log}");
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn query(&self, sql: &str) -> anyhow::Result<String> {
        output_of(self.command("psql").args(["--no-psqlrc", "--no-align", "--tuples-only", "--command", sql]))
    }

    fn command(&self, program: &str) -> Command {
        let versions = fs::read_dir(DEBIAN_VERSIONS).into_iter().flatten().flatten();
        let newest = versions.map(|version| version.path().join("bin").join(program)).max();
        let mut command = Command::new(newest.unwrap_or_else(|| program.into()));
        // An inherited variable could direct a client to another server.
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("PGHOST", self.folder.path()).env("PGUSER", "postgres");
        command.current_dir(self.folder.path()).stdin(Stdio::null());
        if self.is_root {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }
}

impl Drop for ScratchPostgres {
    fn drop(&mut self) {
        for (index, mut server) in std::mem::take(&mut self.servers).into_iter().enumerate() {
            // A kill alone would leave the backends and the shared memory.
            let _ = output_of(self.command("pg_ctl").args(["stop", "--mode=immediate", "-D", &index.to_string()]));
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("running {program}, which is part of Postgres"))?;
    ensure!(output.status.success(), "{program} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
