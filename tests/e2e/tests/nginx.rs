//! A real nginx on loopback, with the configuration of the manual. Only its addresses are replaced.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command};
use std::time::Duration;

use e2e::{Http, free_port, wait};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

const MANUAL: &str = include_str!("../../../ops/manual/src/operate/deploy.md");
/// The time that the manual makes a rollout wait after a node has become ready.
pub(crate) const ROLLOUT_PAUSE: Duration = Duration::from_secs(3);

/// Returns the program, if it is installed. Debian puts it outside of an ordinary user's `PATH`.
pub(crate) fn installed() -> Option<&'static str> {
    ["nginx", "/usr/sbin/nginx"].into_iter().find(|program| Command::new(program).arg("-v").output().is_ok())
}

pub(crate) struct Nginx {
    master: Child,
    prefix: TempDir,
    pub(crate) address: String,
    pub(crate) http: Http,
}

impl Nginx {
    /// Starts `program` in front of the given ingresses.
    pub(crate) async fn start(program: &str, nodes: &[Http]) -> Self {
        let prefix = tempfile::tempdir().unwrap();
        // The workers of root run as another user.
        fs::set_permissions(prefix.path(), Permissions::from_mode(0o755)).unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        fs::write(prefix.path().join("nginx.conf"), configuration(&address, nodes)).unwrap();

        let mut command = Command::new(program);
        command.arg("-p").arg(prefix.path()).args(["-c", "nginx.conf", "-e", "error.log"]);
        let master = command.spawn().unwrap_or_else(|error| panic!("{program}: {error}"));
        let nginx = Self { master, prefix, http: Http::new(format!("http://{address}")), address };
        wait::until("nginx serves", || async {
            nginx.http.get("/restate/health").answer().await.map(drop).map_err(|lost| (lost, nginx.log()))
        })
        .await;
        nginx
    }

    /// Replaces the list of nodes, and reloads the configuration.
    pub(crate) fn set_nodes(&self, nodes: &[Http]) {
        fs::write(self.prefix.path().join("nginx.conf"), configuration(&self.address, nodes)).unwrap();
        kill_process(Pid::from_child(&self.master), Signal::HUP).unwrap();
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.prefix.path().join("error.log")).unwrap_or_default()
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // SIGKILL would leave the workers running.
        let _ = kill_process(Pid::from_child(&self.master), Signal::TERM);
        let _ = self.master.wait();
    }
}

/// Returns a whole `nginx.conf`, which keeps all files below the prefix.
fn configuration(address: &str, nodes: &[Http]) -> String {
    let mut text = "daemon off;\npid nginx.pid;\nevents {}\nhttp {\naccess_log off;\n".to_owned();
    for module in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"] {
        text += &format!("{module}_temp_path {module};\n");
    }
    text + &recipe(address, nodes) + "}\n"
}

/// Returns the manual's block with the addresses of the test. Each node gets the options of the manual's first one.
fn recipe(address: &str, nodes: &[Http]) -> String {
    let (_, rest) = MANUAL.split_once("```nginx\n").expect("the manual has a block for nginx");
    let (block, _) = rest.split_once("```").unwrap();
    let mut unlisted = nodes.iter();
    let mut text = String::new();
    for line in block.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["listen", _] => text += &format!("listen {address};\n"),
            ["server", example, ..] if example != "{" => {
                for node in unlisted.by_ref() {
                    text += &line.replace(example, node.base().trim_start_matches("http://"));
                    text.push('\n');
                }
            }
            _ => text += &format!("{line}\n"),
        }
    }
    text
}

#[test]
fn recipe_of_the_manual_gets_only_addresses_of_the_test() {
    let text = recipe("127.0.0.1:1", &[Http::new("http://127.0.0.2:2".to_owned())]);
    assert!(text.contains("listen 127.0.0.1:1;") && text.contains("server 127.0.0.2:2 "), "{text}");
    assert!(!text.contains("10.0.0."), "{text}");
    assert!(MANUAL.contains(&format!("wait another {} s", ROLLOUT_PAUSE.as_secs())));
}
