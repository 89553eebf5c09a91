//! An isolated network with one namespace per node, a bridge and packet filters.
//!
//! [`enter`] reruns a test in new network, mount and PID namespaces. The mount namespace keeps namespace names private,
//! and the PID namespace ensures that no process outlives the test. The test then creates a [`Network`]. Clients share
//! the bridge's namespace and always reach every node.

use std::env;
use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;

use crate::skip;

/// Names a file that the inner test deletes. This detects a test name that matches nothing.
const INSIDE: &str = "E2E_INSIDE_NAMESPACE";
/// Installed by `ops/ci/install.sh`.
const TOOLS: [&str; 4] = ["ip", "iptables", "unshare", "mount"];

/// The result of [`enter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// This is the inner run, which may create a [`Network`].
    Inside,
    /// The inner run has passed.
    Done,
    /// Namespaces are unavailable. The reason was printed.
    Impossible,
}

/// Reruns the calling test, named `module::function`, in new namespaces. Panics if it fails, or if it cannot run in
/// CI.
#[must_use]
pub fn enter(test: &str) -> Place {
    if let Some(sign) = env::var_os(INSIDE) {
        fs::remove_file(sign).unwrap();
        return Place::Inside;
    }
    for tool in TOOLS {
        if Command::new(tool).arg("-V").output().is_err() {
            skip(&format!("{test} needs {tool}; ops/ci/install.sh installs it"));
            return Place::Impossible;
        }
    }
    let unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
    let attempt = "mkdir -p /run/netns && mount -t tmpfs tmpfs /run/netns && ip link add br0 type bridge && \
                   ip netns add n && ip netns exec n iptables -w -A INPUT -j DROP";
    let tried = Command::new(unshare[0]).args(&unshare[1..]).args(["sh", "-c", attempt]).output().unwrap();
    if !tried.status.success() {
        let why = String::from_utf8_lossy(&tried.stderr);
        skip(&format!("{test} needs network namespaces, which are not permitted here: {}", why.trim()));
        return Place::Impossible;
    }
    let mut command = Command::new(unshare[0]);
    command.args(&unshare[1..]).arg(env::current_exe().unwrap());
    command.args([test, "--exact", "--include-ignored", "--nocapture", "--test-threads=1"]);
    let sign = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    let status = command.env(INSIDE, &sign).status().unwrap();
    assert!(status.success(), "inside of its namespaces the test failed: {status}");
    assert!(!sign.exists(), "there is no test {test}");
    Place::Done
}

fn runs(words: &[&str]) -> bool {
    Command::new(words[0]).args(&words[1..]).output().is_ok_and(|output| output.status.success())
}

/// A virtual network that is removed on drop.
pub struct Network {
    nodes: usize,
}

impl Network {
    /// The address at which the nodes reach the test's own servers.
    pub const BRIDGE: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 254);

    /// Call this only inside [`enter`], because the names and addresses are fixed.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        assert!(env::var_os(INSIDE).is_some(), "this would be a network of the whole machine");
        run("mkdir -p /run/netns");
        run("mount -t tmpfs tmpfs /run/netns");
        run("ip link set lo up");
        run("ip link add br0 type bridge");
        run(&format!("ip addr add {}/24 dev br0", Self::BRIDGE));
        run("ip link set br0 up");
        let network = Self { nodes };
        for node in 0..nodes {
            let (name, address) = (Self::name(node), Self::address(node));
            run(&format!("ip netns add {name}"));
            run(&format!("ip link add to-{name} type veth peer name eth0 netns {name}"));
            run(&format!("ip link set to-{name} master br0 up"));
            run(&format!("ip -n {name} addr add {address}/24 dev eth0"));
            run(&format!("ip -n {name} link set eth0 up"));
            run(&format!("ip -n {name} link set lo up"));
        }
        network
    }

    fn name(node: usize) -> String {
        format!("node-{node}")
    }

    #[must_use]
    pub fn address(node: usize) -> String {
        format!("10.77.0.{}", node + 1)
    }

    /// Returns the command prefix that runs a program in the node's namespace.
    #[must_use]
    pub fn wrapper(node: usize) -> Vec<String> {
        ["ip", "netns", "exec", &Self::name(node)].map(str::to_owned).into()
    }

    /// Drops traffic in one direction.
    pub fn cut(&self, from: usize, to: usize) {
        assert!(from < self.nodes && to < self.nodes, "there are {} nodes", self.nodes);
        run(&format!("ip netns exec {} iptables -w -A INPUT -s {} -j DROP", Self::name(to), Self::address(from)));
    }

    /// Drops all peer traffic of the node. Clients still reach it.
    pub fn isolate(&self, node: usize) {
        self.deafen(node);
        self.mute(node);
    }

    /// Drops the node's inbound peer traffic.
    pub fn deafen(&self, node: usize) {
        (0..self.nodes).filter(|other| *other != node).for_each(|other| self.cut(other, node));
    }

    /// Drops the node's outbound peer traffic.
    pub fn mute(&self, node: usize) {
        (0..self.nodes).filter(|other| *other != node).for_each(|other| self.cut(node, other));
    }

    /// Removes all filters.
    pub fn heal(&self) {
        for node in 0..self.nodes {
            run(&format!("ip netns exec {} iptables -w -F", Self::name(node)));
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for node in 0..self.nodes {
            // Closing sockets keep a deleted namespace and its link for a while.
            runs(&["ip", "link", "del", &format!("to-{}", Self::name(node))]);
            runs(&["ip", "netns", "del", &Self::name(node)]);
        }
        runs(&["ip", "link", "del", "br0"]);
        runs(&["umount", "/run/netns"]);
    }
}

fn run(line: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    let output = Command::new(words[0]).args(&words[1..]).output().unwrap();
    assert!(output.status.success(), "`{line}`: {}", String::from_utf8_lossy(&output.stderr));
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Child, Stdio};

    /// Starts a server in the node's namespace. Avoids `nc`, which may not be installed.
    fn serve(node: usize) -> Child {
        let words = Network::wrapper(node);
        let script =
            "import socket as s; l = s.create_server(('', 7000)); print(flush=True)\nwhile 1: l.accept()[0].close()";
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(["python3", "-c", script]).stdout(Stdio::piped());
        command.spawn().unwrap()
    }

    fn reaches(from: Option<usize>, to: usize) -> bool {
        let script = format!("import socket; socket.create_connection(('{}', 7000), 0.5)", Network::address(to));
        let mut words = from.map(Network::wrapper).unwrap_or_default();
        words.extend(["python3", "-c", &script].map(str::to_owned));
        runs(&words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    #[test]
    fn cut_link_drops_traffic() {
        if !runs(&["python3", "-V"]) {
            return skip("no python3");
        }
        if enter("netns::tests::cut_link_drops_traffic") != Place::Inside {
            return;
        }
        let network = Network::new(3);
        let mut servers: Vec<_> = (0..3).map(serve).collect();
        for server in &mut servers {
            let mut line = [0; 1];
            std::io::Read::read_exact(server.stdout.as_mut().unwrap(), &mut line).unwrap();
        }
        assert!(reaches(Some(0), 1) && reaches(Some(1), 0) && reaches(Some(1), 2) && reaches(None, 0));
        network.isolate(0);
        assert!(!reaches(Some(0), 1) && !reaches(Some(1), 0));
        assert!(reaches(Some(1), 2) && reaches(None, 0), "only node 0 was cut off, and clients were not");
        network.heal();
        assert!(reaches(Some(0), 1) && reaches(Some(1), 0));
        for mut server in servers {
            server.kill().unwrap();
            server.wait().unwrap();
        }
    }
}
