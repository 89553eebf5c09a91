//! A real Postgres and PgBouncer in a temporary folder.

use std::fs::{self, File, Permissions};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::wait::{self, PATIENCE};

/// The password of the superuser `tester`.
pub const PASSWORD: &str = "hunter2-of-the-tests";
const MISSING: &str = "Postgres or PgBouncer is not installed; `ops/ci/install.sh` installs them";
/// The user and group of the servers in a test that runs as root, because both refuse root.
const NOBODY: u32 = 65_534;
const POLL_INTERVAL: Duration = Duration::from_millis(30);

/// A server that accepts connections with and without TLS. Dropping it stops it.
pub struct TestPostgres {
    // Declared first so that the processes end before their folder is removed.
    bouncer: Option<Daemon>,
    server: Option<Daemon>,
    folder: TempDir,
    pub address: SocketAddr,
}

struct Daemon {
    child: Child,
    stop: Signal,
}

impl TestPostgres {
    /// Returns `None` and reports the test as skipped if the programs are missing. In CI, that fails the test.
    pub async fn start() -> Option<Self> {
        if ["initdb", "postgres", "pgbouncer"].into_iter().any(|name| find_program(name).is_none()) {
            assert!(!crate::in_ci(), "{MISSING}");
            crate::report(&format!("{}: SKIPPED, {MISSING}", std::thread::current().name().unwrap_or("postgres")));
            return None;
        }
        let folder = tempfile::tempdir().unwrap();
        hand_over(folder.path());
        let mut postgres = Self { bouncer: None, server: None, folder, address: free_address() };
        postgres.initialize();
        postgres.restart().await;
        Some(postgres)
    }

    fn initialize(&self) {
        self.write("password", PASSWORD);
        let flags = "-D data -U tester --pwfile password -A scram-sha-256 -E UTF8 --locale C --no-sync";
        let status = self.command("initdb").args(flags.split(' ')).status().unwrap();
        assert!(status.success(), "{}", self.log("initdb"));

        let authority = new_authority();
        let key = KeyPair::generate().unwrap();
        let subject = CertificateParams::new([self.address.ip().to_string()]).unwrap();
        self.write("data/server.crt", &subject.signed_by(&key, &authority).unwrap().pem());
        self.write("data/server.key", &key.serialize_pem());
        self.write("ca.pem", &authority.pem());
        self.write("other-ca.pem", &new_authority().pem());

        // A killed process loses no writes without fsync, because the kernel keeps them.
        let settings = format!(
            "listen_addresses = '{}'\nport = {}\nunix_socket_directories = '{}'\nssl = on\nfsync = off\n\
             shared_buffers = 16MB\ndynamic_shared_memory_type = mmap\n",
            self.address.ip(),
            self.address.port(),
            self.folder.path().display(),
        );
        self.write("data/postgresql.conf", &settings);
        self.write("data/pg_hba.conf", "host all all 127.0.0.0/8 scram-sha-256\nlocal all all scram-sha-256\n");
    }

    /// Returns the URL of the database `postgres`, for the superuser. It has no query.
    #[must_use]
    pub fn url(&self) -> String {
        url_of(self.address)
    }

    /// Returns a file in the folder of the server's socket. The authority in `ca.pem` signed the server's certificate,
    /// and the one in `other-ca.pem` did not.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Starts PgBouncer in transaction mode, and returns its URL. All its clients share two connections.
    pub async fn start_bouncer(&mut self) -> String {
        let address = free_address();
        self.write("users.txt", &format!("\"tester\" \"{PASSWORD}\"\n"));
        // sqlx sends `extra_float_digits`. The reset makes a client fail if it relies on a session.
        let settings = format!(
            "[databases]\n* = host={} port={}\n[pgbouncer]\nlisten_addr = {}\nlisten_port = {}\nunix_socket_dir =\n\
             auth_type = scram-sha-256\nauth_file = users.txt\npool_mode = transaction\ndefault_pool_size = 2\n\
             server_reset_query_always = 1\nignore_startup_parameters = extra_float_digits\n",
            self.address.ip(),
            self.address.port(),
            address.ip(),
            address.port(),
        );
        self.write("pgbouncer.ini", &settings);
        self.bouncer = Some(self.launch("pgbouncer", "pgbouncer.ini", Signal::KILL, address).await);
        url_of(address)
    }

    /// Sends SIGKILL to the server and all its backends.
    pub fn kill(&mut self) {
        let mut server = self.server.take().expect("it runs");
        // A stopped server neither starts nor reaps backends, so the listed ids stay valid.
        kill_process(Pid::from_child(&server.child), Signal::STOP).unwrap();
        server.stop = Signal::KILL;
        let backends = Command::new("pgrep").args(["-P", &server.child.id().to_string()]).output().unwrap();
        for id in String::from_utf8_lossy(&backends.stdout).lines() {
            let _ = kill_process(Pid::from_raw(id.parse().unwrap()).unwrap(), Signal::KILL);
        }
    }

    /// Starts a killed server on the same address, and waits until it accepts connections.
    pub async fn restart(&mut self) {
        assert!(self.server.is_none(), "it runs");
        self.server = Some(self.launch("postgres", "-Ddata", Signal::QUIT, self.address).await);
    }

    async fn launch(&self, program: &str, argument: &str, stop: Signal, address: SocketAddr) -> Daemon {
        let spawn = || Daemon { child: self.command(program).arg(argument).spawn().unwrap(), stop };
        let begun = Instant::now();
        let mut daemon = spawn();
        while let Err(error) = connect(address).await {
            assert!(begun.elapsed() < PATIENCE, "{program} does not start: {error:?}\n{}", self.log(program));
            // Postgres exits while a killed backend still holds the shared memory.
            if daemon.child.try_wait().unwrap().is_some() {
                daemon = spawn();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        daemon
    }

    /// Opens a connection as the superuser.
    pub async fn client(&self) -> Client {
        connect(self.address).await.unwrap()
    }

    /// Runs statements, and returns each row as its values between `|`.
    pub async fn rows(&self, sql: &str) -> Vec<String> {
        text_rows(&self.client().await, sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"))
    }

    /// Waits until [`TestPostgres::rows`] would return `expected`.
    pub async fn wait_for(&self, sql: &str, expected: &[&str]) {
        let client = self.client().await;
        wait::within(PATIENCE, POLL_INTERVAL, &format!("`{sql}` returns {expected:?}"), || async {
            match text_rows(&client, sql).await {
                Ok(rows) if rows == expected => Ok(()),
                other => Err(other),
            }
        })
        .await;
    }

    fn command(&self, program: &str) -> Command {
        let log = File::options().create(true).append(true).open(self.path(&format!("{program}.log"))).unwrap();
        let mut command = Command::new(find_program(program).unwrap());
        command.current_dir(self.folder.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn log(&self, program: &str) -> String {
        fs::read_to_string(self.path(&format!("{program}.log"))).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        hand_over(&path);
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&self.child), self.stop);
            let _ = self.child.wait();
        }
    }
}

/// Searches `PATH`, and then the folders of Debian's packages.
fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let newest = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|entry| entry.path()).max();
    let folders = std::env::split_paths(&path).chain(newest.map(|version| version.join("bin")));
    folders.chain([PathBuf::from("/usr/sbin")]).map(|folder| folder.join(name)).find(|program| program.is_file())
}

fn hand_over(path: &Path) {
    if geteuid().is_root() {
        chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    }
}

/// Each server has its own loopback address, so no other test takes its port during a restart.
fn free_address() -> SocketAddr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let ip = Ipv4Addr::new(127, 0, 54, NEXT.fetch_add(1, Ordering::Relaxed));
    TcpListener::bind((ip, 0)).unwrap().local_addr().unwrap()
}

fn new_authority() -> CertifiedIssuer<'static, KeyPair> {
    let mut subject = CertificateParams::default();
    subject.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    subject.distinguished_name.push(DnType::CommonName, "test authority");
    CertifiedIssuer::self_signed(subject, KeyPair::generate().unwrap()).unwrap()
}

fn url_of(address: SocketAddr) -> String {
    format!("postgres://tester:{PASSWORD}@{address}/postgres")
}

async fn connect(address: SocketAddr) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(&url_of(address), NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn text_rows(client: &Client, sql: &str) -> Result<Vec<String>, tokio_postgres::Error> {
    let mut rows = Vec::new();
    for message in client.simple_query(sql).await? {
        if let SimpleQueryMessage::Row(row) = message {
            let values: Vec<_> = (0..row.len()).map(|column| row.get(column).unwrap_or("NULL")).collect();
            rows.push(values.join("|"));
        }
    }
    Ok(rows)
}
