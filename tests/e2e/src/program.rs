//! A program under test, and its processes.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind};
use std::os::unix::fs::symlink;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::http::Http;
use crate::ledger::LEDGER;
use crate::wait::PATIENCE;

/// Log lines shown when a test fails.
const TAIL_LINES: usize = 200;

/// An executable with a folder for its data, ledger and logs. It can be started repeatedly.
pub struct Program {
    exe: PathBuf,
    folder: PathBuf,
    temporary: Option<Arc<TempDir>>,
    environment: Vec<(String, String)>,
    prelude: Option<String>,
    wrapper: Vec<String>,
    log: String,
}

/// A running process of a [`Program`]. Dropping it kills it.
pub struct Process {
    child: Child,
    stderr: PathBuf,
    /// Keeps the folder of a dropped program, because a node exits when its log disappears.
    _temporary: Option<Arc<TempDir>>,
    pub ingress: Http,
    pub admin: Http,
    pub peer: String,
    pub started: Instant,
}

#[derive(Debug)]
pub struct Ended {
    /// Exit code; `None` after a signal.
    pub code: Option<i32>,
    pub signal: Option<i32>,
    pub stderr: String,
}

impl Program {
    /// Uses a temporary folder. `exe` is usually a [`link`].
    #[must_use]
    pub fn new(exe: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_path_buf();
        Self { temporary: Some(Arc::new(folder)), ..Self::at(exe, path) }
    }

    /// Uses a folder that the caller owns.
    #[must_use]
    pub fn at(exe: &str, folder: PathBuf) -> Self {
        Self {
            exe: PathBuf::from(exe),
            folder,
            temporary: None,
            environment: Vec::new(),
            prelude: None,
            wrapper: Vec::new(),
            log: "stderr".to_owned(),
        }
    }

    /// Sets an environment variable, such as the setting `ABIDE_SECTION__KEY`.
    #[must_use]
    pub fn env(mut self, name: &str, value: impl Into<String>) -> Self {
        self.set_env(name, value);
        self
    }

    /// Takes effect at the next start, like all setters.
    pub fn set_env(&mut self, name: &str, value: impl Into<String>) {
        self.remove_env(name);
        self.environment.push((name.to_owned(), value.into()));
    }

    pub fn remove_env(&mut self, name: &str) {
        self.environment.retain(|(known, _)| known != name);
    }

    pub fn set_exe(&mut self, exe: &str) {
        self.exe = PathBuf::from(exe);
    }

    /// Sets shell commands to run before the program, such as `ulimit`.
    pub fn set_prelude(&mut self, prelude: Option<&str>) {
        self.prelude = prelude.map(str::to_owned);
    }

    /// Sets a command prefix that execs the program, such as `ip netns exec n1`.
    pub fn set_wrapper(&mut self, wrapper: Vec<String>) {
        self.wrapper = wrapper;
    }

    /// Sets the name of the log file in the program's folder.
    pub fn set_log(&mut self, name: String) {
        self.log = name;
    }

    #[must_use]
    pub fn log(&self) -> &str {
        &self.log
    }

    #[must_use]
    pub fn data(&self) -> PathBuf {
        let told = self.environment.iter().find(|(name, _)| name == "ABIDE_DATA");
        told.map_or_else(|| self.folder.join("data"), |(_, path)| PathBuf::from(path))
    }

    #[must_use]
    pub fn ledger(&self) -> PathBuf {
        let told = self.environment.iter().find(|(name, _)| name == LEDGER);
        told.map_or_else(|| self.folder.join("ledger"), |(_, path)| PathBuf::from(path))
    }

    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Starts a process and waits until it is ready.
    #[must_use]
    pub fn start(&self) -> Process {
        let started = Instant::now();
        let (mut child, stderr) = self.spawn();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let (sender, receiver) = mpsc::channel();
        // Drain the pipe so that the process never blocks on it.
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let _ = sender.send(line);
            }
        });
        let mut next = || {
            let left = PATIENCE.saturating_sub(started.elapsed());
            receiver.recv_timeout(left).unwrap_or_else(|_| {
                let _ = child.kill();
                panic!("it does not say where it serves: {:?}\n{}", child.wait(), tail(&stderr));
            })
        };
        let mut surfaces = ["ingress", "admin", "peer"].map(|name| (name, None));
        while surfaces.iter().any(|(_, address)| address.is_none()) {
            let line = next();
            let json = serde_json::from_str::<serde_json::Value>(&line).unwrap_or_default();
            let line = json["fields"]["message"].as_str().unwrap_or(&line);
            let (name, address) = line.split_once(' ').unwrap_or((line, ""));
            if let Some(surface) = surfaces.iter_mut().find(|(known, _)| *known == name) {
                surface.1 = Some(address.trim().to_owned());
            }
        }
        let [ingress, admin, peer] = surfaces.map(|(_, address)| address.unwrap_or_default());
        Process {
            child,
            stderr,
            _temporary: self.temporary.clone(),
            ingress: Http::new(ingress),
            admin: Http::new(admin),
            peer,
            started,
        }
    }

    /// Starts a process without waiting for readiness. Its addresses remain unknown.
    #[must_use]
    pub fn begin(&self) -> Process {
        let started = Instant::now();
        let (child, stderr) = self.spawn();
        let nowhere = || Http::new(String::new());
        Process {
            child,
            stderr,
            _temporary: self.temporary.clone(),
            ingress: nowhere(),
            admin: nowhere(),
            peer: String::new(),
            started,
        }
    }

    /// Starts a process and waits for it to exit by itself.
    #[must_use]
    pub fn run(&self) -> Ended {
        let (mut child, stderr) = self.spawn();
        let status = wait(&mut child);
        Ended::new(status, &stderr)
    }

    fn spawn(&self) -> (Child, PathBuf) {
        let stderr = self.folder.join(&self.log);
        let mut words: Vec<OsString> = self.wrapper.iter().map(OsString::from).collect();
        if let Some(prelude) = &self.prelude {
            words.extend(["sh", "-c", &format!("{prelude}; exec \"$0\"")].map(OsString::from));
        }
        words.push(self.exe.clone().into());
        let mut command = Command::new(&words[0]);
        if !self.data().exists() {
            // The default depends on the number of processors.
            command.env("ABIDE_PARTITIONS", "8");
        }
        command
            .args(&words[1..])
            .current_dir(&self.folder)
            .env("ABIDE_DATA", self.data())
            .env("ABIDE_INGRESS", "127.0.0.1:0")
            .env("ABIDE_ADMIN", "127.0.0.1:0")
            .env("ABIDE_PEER", "127.0.0.1:0")
            .env(LEDGER, self.ledger())
            // Nodes with tokens share a key in this folder, which must not be the developer's own.
            .env("XDG_CONFIG_HOME", std::env::current_exe().unwrap().with_file_name("config"))
            // A sample would write to the developer's own database.
            .env_remove("DATABASE_URL")
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(&stderr).unwrap());
        (command.spawn().unwrap(), stderr)
    }
}

impl Process {
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the log so far.
    #[must_use]
    pub fn said(&self) -> String {
        read(&self.stderr)
    }

    /// Sends SIGKILL and waits. Panics if the process had already exited.
    pub fn kill(mut self) {
        if let Some(status) = self.child.try_wait().unwrap() {
            panic!("ended before it was killed: {status}\n{}", tail(&self.stderr));
        }
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends SIGTERM without waiting.
    pub fn terminate(&self) {
        self.signal("TERM");
    }

    /// Sends a signal such as `STOP` or `CONT`.
    pub fn signal(&self, name: &str) {
        let sent = Command::new("kill").args([&format!("-{name}"), &self.id().to_string()]).status().unwrap();
        assert!(sent.success(), "signal {name} was not sent");
    }

    /// Describes the exit, or returns `None` while the process runs.
    pub fn has_ended(&mut self) -> Option<String> {
        let status = self.child.try_wait().unwrap()?;
        Some(format!("{status}\n{}", tail(&self.stderr)))
    }

    /// Waits for the process to exit.
    #[must_use]
    pub fn ended(mut self) -> Ended {
        let status = wait(&mut self.child);
        Ended::new(status, &self.stderr)
    }

    /// Sends SIGTERM and asserts exit code 0.
    pub fn stop(self) {
        self.terminate();
        let ended = self.ended();
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- what the process said ---\n{}", tail(&self.stderr));
        }
    }
}

impl Ended {
    fn new(status: ExitStatus, stderr: &Path) -> Self {
        Self { code: status.code(), signal: status.signal(), stderr: read(stderr) }
    }
}

/// Returns the path of a symbolic link to `exe` with the file name `name`. The link is created if it is missing.
#[must_use]
pub fn link(exe: &str, name: &str) -> String {
    let folder = format!("{exe}-links");
    fs::create_dir_all(&folder).unwrap();
    let link = format!("{folder}/{name}");
    // A relative target survives a move of the build folder.
    let target = Path::new("..").join(Path::new(exe).file_name().unwrap());
    if let Err(error) = symlink(target, &link) {
        assert_eq!(error.kind(), ErrorKind::AlreadyExists, "cannot create {link}: {error}");
    }
    link
}

/// Copies the program `exe` into `folder`, and returns the path of the copy. Nodes take it for another build.
#[must_use]
pub fn copy_with_new_fingerprint(exe: &str, folder: &Path) -> String {
    let copy = folder.join(Path::new(exe).file_name().unwrap()).display().to_string();
    // Another process writes the copy. A fork of this one could inherit the open file, which would then refuse to execute.
    let script = r#"cp "$0" "$1" && echo next >> "$1""#;
    assert!(Command::new("sh").args(["-c", script, exe, &copy]).status().unwrap().success());
    copy
}

fn wait(child: &mut Child) -> ExitStatus {
    let begun = Instant::now();
    loop {
        if let Some(status) = child.try_wait().unwrap() {
            return status;
        }
        if begun.elapsed() > PATIENCE {
            let _ = child.kill();
            panic!("the process does not end");
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn tail(path: &Path) -> String {
    let text = read(path);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}
