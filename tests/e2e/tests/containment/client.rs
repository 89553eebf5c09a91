//! Clients that repeat the request of a cell on one node after the other, until it succeeds.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use chrono::{DateTime, SecondsFormat, Utc};
use e2e::events::Events;
use e2e::{Answer, Http, Sent, wait};
use tokio::task::JoinSet;

use super::HELD;
use super::cell::{Cell, Delivery, Listeners};

const RETRY_INTERVAL: Duration = Duration::from_millis(300);
const SCHEDULE_DELAY: Duration = Duration::from_millis(500);

/// Dropping it stops the clients.
pub(super) struct StubbornClients {
    progress: Arc<Mutex<ClientProgress>>,
    _tasks: JoinSet<()>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ClientProgress {
    /// Clients without a success.
    pub(super) waiting: usize,
    /// Failed attempts that may have taken effect.
    pub(super) unknown: usize,
    pub(super) last_failure: Option<String>,
}

enum AttemptFailure {
    Refused(String),
    Unknown(String),
}

impl StubbornClients {
    pub(super) fn start(cell: Cell, nodes: &[Listeners]) -> Self {
        let waiting = if cell.delivery == Delivery::Watch { nodes.len() } else { 1 };
        let progress = Arc::new(Mutex::new(ClientProgress { waiting, ..ClientProgress::default() }));
        let tasks = (0..waiting).map(|first| repeat(cell, nodes.to_vec(), first, Arc::clone(&progress))).collect();
        Self { progress, _tasks: tasks }
    }

    pub(super) fn progress(&self) -> ClientProgress {
        self.progress.lock().unwrap().clone()
    }
}

async fn repeat(cell: Cell, nodes: Vec<Listeners>, first: usize, progress: Arc<Mutex<ClientProgress>>) {
    for node in nodes.iter().cycle().skip(first) {
        let text = match attempt(cell, node).await {
            Ok(()) => break,
            Err(AttemptFailure::Refused(text)) => text,
            Err(AttemptFailure::Unknown(text)) => {
                progress.lock().unwrap().unknown += 1;
                text
            }
        };
        progress.lock().unwrap().last_failure = Some(text);
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    progress.lock().unwrap().waiting -= 1;
}

async fn attempt(cell: Cell, node: &Listeners) -> Result<(), AttemptFailure> {
    let due = DateTime::<Utc>::from(SystemTime::now() + SCHEDULE_DELAY).to_rfc3339_opts(SecondsFormat::Millis, true);
    let request = cell.request(node, &due).within(wait::PATIENCE);
    if cell.delivery == Delivery::Watch {
        return Events::first_result(request).await.map_err(AttemptFailure::Refused);
    }
    let answer = request.answer().await.map_err(|lost| {
        if lost.connected { AttemptFailure::Unknown(lost.reason) } else { AttemptFailure::Refused(lost.reason) }
    })?;
    let text = answer.text();
    match answer.status {
        // A batch reports the errors of its items with status 200.
        200..=202 if !text.contains("\"error\"") => Ok(()),
        // An earlier attempt has created the schedule.
        409 if cell.delivery == Delivery::Schedule => Ok(()),
        _ if text.contains(HELD) || text.contains("nothing was accepted") => Err(AttemptFailure::Refused(text)),
        _ => Err(AttemptFailure::Unknown(text)),
    }
}

/// Sends a request once. The error describes any response other than a success.
pub(super) async fn succeed(request: Sent) -> Result<Answer, String> {
    let path = request.path().to_owned();
    let answer = request.answer().await.map_err(|lost| lost.to_string())?;
    if answer.status < 300 { Ok(answer) } else { Err(format!("{path}: {} {}", answer.status, answer.text())) }
}

pub(super) async fn tally(ingress: &Http, key: &str) -> Result<Vec<u64>, String> {
    Ok(succeed(ingress.get(&format!("/Tally/{key}/entries"))).await?.json())
}
