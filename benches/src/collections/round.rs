//! One round of calls to a map.

use std::cell::RefCell;
use std::rc::Rc;

use anyhow::ensure;
use tokio::task::JoinSet;

use super::filled::{ENTRIES_PER_TURN_MAX, FilledNode};
use crate::load::http1::Connection;
use crate::load::keys::Keys;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MapCall {
    Insert,
    Overwrite,
    Read,
}

#[derive(Clone, Copy)]
pub(super) struct RoundShape {
    pub(super) calls: u64,
    pub(super) callers: u16,
    /// Inserts between two checks of the map's size. All sizes pause equally often, because a pause makes batches
    /// smaller.
    pub(super) burst: u64,
    pub(super) seed: u64,
}

/// Returns the node's CPU time per call in µs, without the storage threads.
pub(super) async fn measure(node: &mut FilledNode, call: MapCall, shape: RoundShape) -> anyhow::Result<f64> {
    let mut connections = Vec::new();
    for _ in 0..shape.callers {
        connections.push(Connection::open(node.process.ingress).await?);
    }
    let mut keys = Keys::new(node.size, shape.seed, call as u64);
    let mut removal_ns = 0;
    let before = node.foreground_ns();
    match call {
        MapCall::Insert => {
            for done in (0..shape.calls).step_by(shape.burst as usize) {
                let new = node.inserted.end..node.inserted.end + shape.burst.min(shape.calls - done);
                node.inserted.end = new.end;
                let bodies = new.map(|index| format!("[{index},{index}]"));
                connections = call_all(connections, &node.path("put"), bodies, "false").await?;
                if node.inserted.end - node.inserted.start >= node.size / 10 {
                    removal_ns += remove_inserted(node, &mut connections[0]).await?;
                }
            }
        }
        MapCall::Overwrite => {
            // No value repeats, so every call changes its entry.
            let first = node.size + shape.seed * shape.calls;
            let bodies = (first..first + shape.calls).map(move |value| format!("[{},{value}]", keys.next()));
            call_all(connections, &node.path("put"), bodies, "true").await?;
        }
        MapCall::Read => {
            let bodies = (0..shape.calls).map(move |_| keys.next().to_string());
            call_all(connections, &node.path("has"), bodies, "true").await?;
        }
    }
    Ok(node.foreground_ns().saturating_sub(before + removal_ns) as f64 / 1e3 / shape.calls as f64)
}

/// Returns the map to its size, and returns the node's CPU time for that in ns.
async fn remove_inserted(node: &mut FilledNode, connection: &mut Connection) -> anyhow::Result<u64> {
    let before = node.foreground_ns();
    while !node.inserted.is_empty() {
        let from = node.inserted.start;
        let to = node.inserted.end.min(node.inserted.start + ENTRIES_PER_TURN_MAX);
        let len = connection.call(&node.path("remove"), &format!("[{from},{to}]")).await?;
        let expected = node.size + node.inserted.end - to;
        ensure!(len == expected.to_string(), "the map has {len} entries instead of {expected}");
        node.inserted.start = to;
    }
    Ok(node.foreground_ns().saturating_sub(before))
}

/// Sends each body once, in a closed loop over all connections.
async fn call_all(
    connections: Vec<Connection>,
    path: &str,
    bodies: impl Iterator<Item = String> + 'static,
    expected: &'static str,
) -> anyhow::Result<Vec<Connection>> {
    let bodies = Rc::new(RefCell::new(bodies));
    let mut callers = JoinSet::new();
    for mut connection in connections {
        let bodies = Rc::clone(&bodies);
        let path = path.to_owned();
        callers.spawn_local(async move {
            let next = || bodies.borrow_mut().next();
            while let Some(body) = next() {
                let answer = connection.call(&path, &body).await?;
                ensure!(answer == expected, "{path} returned {answer} for {body}");
            }
            Ok(connection)
        });
    }
    callers.join_all().await.into_iter().collect()
}
