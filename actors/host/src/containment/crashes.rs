//! The file that names the code which ended the process, until the meta group has stored that.
//!
//! It holds length-delimited [`Hold`]s. One with an empty scope stands for a death without a suspect. The file is never
//! synced, because only the death of the process matters, and a damaged end is ignored.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use abide_fatal::{Death, DeathKind};
use abide_model::hold::{CodePhase, CodeSite, Hold, HoldAction, HoldCause, HoldScope, REASON_BYTES_MAX, SlowCall};
use abide_model::id::NodeId;
use abide_model::limits::{KEY_BYTES_MAX, NAME_BYTES_MAX};
use parking_lot::Mutex;
use prost::Message as _;

use super::Containment;
use super::marker::Marker;

/// Maximum records that a start keeps. The oldest are dropped.
const RECORDS_MAX: usize = 64;
const RECORD_BYTES_MAX: usize = 2 * KEY_BYTES_MAX;
const ID_BYTES_MAX: usize = 32;

/// The facts that a node puts into its holds.
#[derive(Clone, Copy, Debug)]
pub struct NodeFacts {
    pub node: NodeId,
    /// See [`Hold::build`].
    pub build: u64,
}

/// The result of [`Containment::record_death`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The dying thread runs user code of this node.
    Guilty,
    Unknown,
}

/// Records nothing until it is opened.
#[derive(Default)]
pub struct CrashFile {
    facts: std::sync::OnceLock<NodeFacts>,
    open: Mutex<Option<OpenCrashFile>>,
}

struct OpenCrashFile {
    file: File,
    /// The encoded records of deaths. Its spare capacity takes further ones.
    deaths: Vec<u8>,
    /// Running calls that use much memory. They follow the deaths in the file.
    suspects: Vec<SlowCall>,
    /// Has capacity for any record, because a dying thread may hold the allocator's lock.
    draft: Hold,
    /// Set once the cause of this death is known.
    is_dying: bool,
}

impl CrashFile {
    /// Opens or creates the file. Keeps the records of this build that `is_current` accepts.
    pub fn open(&self, path: &Path, facts: NodeFacts, is_current: impl Fn(&Hold) -> bool) -> io::Result<()> {
        self.facts.get_or_init(|| facts);
        let file = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let mut deaths = Vec::with_capacity(2 * RECORDS_MAX * RECORD_BYTES_MAX);
        (&file).take(deaths.capacity() as u64).read_to_end(&mut deaths)?;
        let scope = HoldScope {
            service: String::with_capacity(NAME_BYTES_MAX),
            handler: String::with_capacity(NAME_BYTES_MAX),
            key: String::with_capacity(KEY_BYTES_MAX),
            invocation: Vec::with_capacity(ID_BYTES_MAX),
        };
        let reason = String::with_capacity(REASON_BYTES_MAX);
        let culprit = Vec::with_capacity(ID_BYTES_MAX);
        let draft = Hold { scope, reason, culprit, node: facts.node.0, build: facts.build, ..Hold::default() };
        let mut open = OpenCrashFile { file, deaths, suspects: Vec::new(), draft, is_dying: false };
        open.retain(|record| record.build == facts.build && is_current(record));
        *self.open.lock() = Some(open);
        Ok(())
    }

    pub fn facts(&self) -> Option<NodeFacts> {
        self.facts.get().copied()
    }

    pub fn records(&self) -> Vec<Hold> {
        self.open.lock().as_ref().map(OpenCrashFile::records).unwrap_or_default()
    }

    /// Clears the suspects and stops recording, because the node has stopped in order.
    pub(super) fn close(&self) {
        self.set_suspects(Vec::new());
        self.open.lock().take();
    }

    pub(super) fn remove(&self, removal: &HoldAction) {
        if let Some(open) = &mut *self.open.lock() {
            open.retain(|record| !removal.removes(&record.scope, record.since));
        }
    }

    pub(super) fn set_suspects(&self, suspects: Vec<SlowCall>) {
        let mut open = self.open.lock();
        let Some(open) = open.as_mut().filter(|open| !open.is_dying && open.suspects != suspects) else { return };
        let length = open.deaths.len();
        open.draft.since = crate::clock::system().0;
        for call in &suspects {
            open.draft.scope.assign(call.site.as_site());
            open.push(HoldCause::Suspected, call.phase(), " was filling the memory when the process was killed");
        }
        open.write();
        open.deaths.truncate(length);
        open.suspects = suspects;
    }
}

impl OpenCrashFile {
    fn records(&self) -> Vec<Hold> {
        let mut rest = self.deaths.as_slice();
        let is_death = |hold: &Hold| matches!(hold.cause(), HoldCause::Quarantined | HoldCause::Suspected);
        let records = std::iter::from_fn(|| Hold::decode_length_delimited(&mut rest).ok());
        records.take_while(|hold| is_death(hold) && hold.fault().is_none()).collect()
    }

    fn retain(&mut self, keeps: impl Fn(&Hold) -> bool) {
        let mut records = self.records();
        records.retain(keeps);
        self.deaths.clear();
        for record in &records[records.len().saturating_sub(RECORDS_MAX)..] {
            self.deaths.extend(record.encode_length_delimited_to_vec());
        }
        // The next sample writes them again.
        self.suspects.clear();
        self.write();
    }

    fn push_call(&mut self, marker: &Marker, cause: HoldCause, predicate: &str) {
        self.draft.scope.assign(marker.site.lock().as_site());
        self.push(cause, marker.phase(), predicate);
    }

    /// Completes the draft, whose scope names one call, and appends it.
    fn push(&mut self, cause: HoldCause, phase: CodePhase, predicate: &str) {
        let draft = &mut self.draft;
        draft.culprit.clone_from(&draft.scope.invocation);
        draft.scope.widen_for(phase);
        draft.set_cause(cause);
        draft.reason.clear();
        // Reading the name of a step would allocate, so a marker alone does not show one.
        let subject = if phase == CodePhase::Flow { "a flow or its step" } else { phase.subject() };
        draft.reason.extend([subject, predicate]);
        if self.deaths.capacity() - self.deaths.len() >= RECORD_BYTES_MAX {
            draft.encode_length_delimited(&mut self.deaths).expect("a vector has room");
        }
    }

    fn write(&self) {
        // The meta group receives the same records, so a full disk must not stop the report.
        let _ = self.file.write_all_at(&self.deaths, 0);
        let _ = self.file.set_len(self.deaths.len() as u64);
    }
}

impl Containment {
    /// Writes the code that is ending the process to the file. It does not allocate.
    pub fn record_death(&self, death: Death) -> Verdict {
        let mut open = self.0.crashes.open.lock();
        let Some(open) = &mut *open else { return Verdict::Unknown };
        open.is_dying = true;
        let markers = self.0.markers.lock();
        let dying = markers.iter().find(|marker| marker.thread.get() == Some(&death.thread));
        open.draft.since = crate::clock::system().0;
        if let Some(marker) = dying.filter(|marker| marker.sample().is_open()) {
            let predicate = match death.kind {
                DeathKind::Abort => " aborted the process (stack overflow, failed allocation, double panic or `abort`)",
                DeathKind::Exit => " ended the process with `exit`",
                DeathKind::Fault => " crashed the process with a faulty instruction",
            };
            open.push_call(marker, HoldCause::Quarantined, predicate);
            open.write();
            return Verdict::Guilty;
        }
        // Other threads have good reasons to call `exit`.
        if death.kind != DeathKind::Exit || dying.is_some() {
            // When one call has taken all memory, the allocation of any thread can fail.
            for index in 0..open.suspects.len() {
                open.draft.scope.assign(open.suspects[index].site.as_site());
                let phase = open.suspects[index].phase();
                open.push(HoldCause::Suspected, phase, " was filling the memory when the process crashed");
            }
            open.draft.scope.assign(CodeSite::default());
            open.push(HoldCause::Suspected, CodePhase::Turn, "");
        }
        open.write();
        Verdict::Unknown
    }
}
