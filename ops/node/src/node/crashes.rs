//! Holds the code that ended this node's previous process, before any handler runs.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use abide_engine::clock;
use abide_engine::config::Config;
use abide_engine::engine::Holds;
use abide_host::containment::{Containment, NodeFacts};
use abide_model::erasure::RECORD_RETENTION_MS;
use abide_model::hold::{Hold, HoldAction, HoldCause, HoldScope, HoldsRow, QUARANTINE_WINDOW_MS};
use abide_model::id::{InvocationId, NodeId};
use abide_sdk::Registry;
use sha2::{Digest as _, Sha256};

/// Time for which the ingress stays closed while the node learns the stored holds.
pub(super) const CONFIRM_TIME: Duration = Duration::from_secs(1);
const CRASH_FILE: &str = "CRASHES";
/// The fingerprint reads this many blocks, because a whole program would delay the start.
const SAMPLED_BLOCKS: u64 = 32;
const BLOCK_BYTES: usize = 2048;

/// Opens the crash file, and adds the holds that it and `handlers.paused` demand. All other work waits for
/// [`Holds::confirm`].
pub(super) fn restore_holds(containment: &Containment, config: &Config, registry: &Registry, node: NodeId) {
    containment.holds().await_confirmation();
    let now = clock::system().0;
    let facts = NodeFacts { node, build: fingerprint().unwrap_or(0) };
    let is_current = |record: &Hold| match record.cause() {
        // The partitions no longer know whether an older key was erased.
        HoldCause::Quarantined => record.scope.key.is_empty() || record.since.abs_diff(now) < RECORD_RETENTION_MS,
        _ => record.since.abs_diff(now) <= QUARANTINE_WINDOW_MS,
    };
    if let Err(error) = containment.crashes().open(&config.data.join(CRASH_FILE), facts, is_current) {
        tracing::warn!(%error, "cannot open `{CRASH_FILE}`, so code that ends this process will not be quarantined");
    }
    hold_recorded(containment, config.handlers.quarantine_keys_max);
    for scope in config.handlers.paused.iter().filter_map(|scope| HoldScope::parse(scope)) {
        // Deployments are not known yet.
        let resolved = Holds::resolve(registry, scope.clone())
            .inspect_err(|error| tracing::warn!(%error, "`handlers.paused` names code that this program lacks"));
        let scope = resolved.unwrap_or(scope);
        let reason = format!("node {node} started with `handlers.paused`");
        tracing::warn!(scope = scope.to_string(), reason, "paused on this node until `abide resume`");
        let cause = HoldCause::Startup.into();
        containment.holds().add_local(Hold { scope, cause, reason, since: now, node: node.0, ..Hold::default() });
    }
    super::crash_pause::begin_if_due(containment, node);
}

/// Logs the records of the crash file, and holds their code on this node.
pub(super) fn hold_recorded(containment: &Containment, widen_at: u32) {
    // The meta group counts deaths in the same way, but it may be unreachable or too old.
    let mut counted = HoldsRow::default();
    for record in containment.crashes().records().into_iter().filter(|record| !record.scope.service.is_empty()) {
        containment.holds().add_local(record.clone());
        let handler = record.scope.for_all_keys().to_string();
        let key = Some(record.scope.key.as_str()).filter(|key| !key.is_empty());
        let invocation = InvocationId::from_bytes(&record.culprit).map(tracing::field::display);
        let effect = match record.cause() {
            HoldCause::Quarantined => "it is quarantined until `abide resume` or another build",
            _ => "a second such death quarantines it",
        };
        tracing::error!(handler, key, invocation, "{}; {effect}", record.reason);
        counted.apply(HoldAction::Put(record), widen_at).expect("only pauses are refused");
    }
    counted.holds.into_iter().for_each(|hold| containment.holds().add_local(hold));
}

/// Identifies the running program. Linkers put a hash of the program into its first block, and a changed function moves
/// the code in the others.
///
/// # Errors
/// The program's file cannot be read.
pub fn fingerprint() -> io::Result<u64> {
    let program = File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?))?;
    let length = program.metadata()?.len();
    let mut hash = Sha256::new_with_prefix(length.to_le_bytes());
    let mut block = [0; BLOCK_BYTES];
    for number in 0..SAMPLED_BLOCKS {
        let read = program.read_at(&mut block, length / SAMPLED_BLOCKS * number)?;
        hash.update(&block[..read]);
    }
    Ok(u64::from_le_bytes(*hash.finalize().first_chunk().expect("the hash has 32 bytes")))
}
