//! Restarts of completed invocations.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::command::{Access, Control, Form};
use abide_model::id::InvocationId;
use abide_model::idempotency::RequestDigest;
use abide_model::protocol::{
    Call, Code, CompletePromise, InvocationTarget, Notification, NotificationId, NotificationResult, OneWayCall,
    PlainCommand, PromiseCommand, Sleep, StateKeyCommand, Void,
};
use bytes::Bytes;
use prost::Message;

use super::append::note;
use super::kept::with_origin;
use super::timer::Timer;
use super::{InvocationModel, JournalItem, ModelOptions, ModelStatus, PartitionModel, ResultModel, binary};

impl PartitionModel {
    pub(super) fn restart(&mut self, id: InvocationId, kept: &ResultModel, control: &Control) {
        let keep = control.keep.max(1) as usize;
        let unfit = kept.target.access() == Access::Workflow || kept.target.form() == Form::Edit;
        if unfit || kept.journal.is_empty() || !self.is_free(&control.new_id) || keep > kept.journal.len() {
            return;
        }
        let planned = control.repeat.as_deref();
        if planned.is_some_and(|repeat| repeat.original.ended_at != kept.ended_at || !self.may_repeat(repeat)) {
            return;
        }
        let (Some(new), Some((mut journal, sleeps))) =
            (InvocationId::from_bytes(&control.new_id), repeated(&kept.journal, keep))
        else {
            return;
        };
        if self.outdated(&kept.target, &journal).is_some() {
            return self.counts.count("outdated restarts");
        }
        for (completion, due) in sleeps {
            if due > self.log_time {
                self.timers.insert(Timer::wake(due, new, completion));
            } else {
                let slept = note(completion, NotificationResult::Void(Void {}));
                journal.push((Code::SLEEP_DONE, slept.encode_to_vec().into()));
            }
        }
        if kept.target.form() == Form::Flow {
            journal[0].1 = with_origin(&journal[0].1, binary(id), journal.len());
        }
        if keep > 1 {
            self.counts.count("restarts from entries");
        }
        self.lives += 1;
        self.counts.count("restarts");
        self.ends.entry(new).or_default();
        let pinned = Some(kept.version.clone()).filter(|version| !version.is_empty());
        let version = match &control.version {
            None => pinned,
            Some(requested) => Some(requested.clone()).filter(|version| !version.is_empty()),
        };
        let replaces_letter = planned.is_some_and(|repeat| self.record_repeat(repeat, new));
        let terms = ModelOptions {
            one_way: kept.terms.one_way || replaces_letter,
            replaces_letter,
            execute_at: 0,
            schedule: String::new(),
            repeats: binary(id),
            idempotency: None,
            digest: RequestDigest::default(),
            by: Bytes::new(),
            ..kept.terms.clone()
        };
        let inv = InvocationModel {
            target: kept.target.clone(),
            status: ModelStatus::Queued,
            attempt: 0,
            journal,
            sinks: Vec::new(),
            chain: Vec::new(),
            later: Vec::new(),
            standby: None,
            lease: None,
            awaits_code: false,
            is_key_waiter: false,
            waiting_build: 0,
            terms,
            times: (self.log_time, 0),
            failures: 0,
            last_failure: None,
            retries: abide_model::retries::StepRetries::default(),
            history: abide_model::table::FailuresRow::default(),
            seq: None,
            incarnation: self.lives,
            version,
            claims: Vec::new(),
            has_written_entries: false,
        };
        self.invocations.insert(new, inv);
        self.admit(new);
    }
}

/// Returns the first `keep` entries with the results of their commands, and their unfinished sleeps.
/// Returns `None` if a command has no result, took a permit or used a collection.
fn repeated(journal: &[JournalItem], keep: usize) -> Option<(Vec<JournalItem>, BTreeMap<u32, u64>)> {
    let (head, tail) = journal.split_at(keep);
    if head.iter().any(|(code, _)| matches!(*code, Code::ACQUIRE | Code::READ_ENTRIES | Code::WRITE_ENTRIES)) {
        return None;
    }
    let mut wanted: BTreeSet<u32> = head.iter().flat_map(answered_by).collect();
    let mut sleeps: BTreeMap<u32, u64> = BTreeMap::new();
    for (code, payload) in head {
        if *code == Code::SLEEP {
            let sleep = decoded::<Sleep>(payload);
            sleeps.insert(sleep.result_completion_id, sleep.wake_up_time);
        }
    }
    let mut answer = |entry: &JournalItem| {
        let is_answer = entry.0.is_notification() && entry.0 != Code::SIGNAL;
        match decoded::<Notification>(&entry.1).id {
            Some(NotificationId::Completion(of)) if is_answer => wanted.remove(&of) || sleeps.remove(&of).is_some(),
            _ => false,
        }
    };
    let mut entries = head.to_vec();
    for entry in head {
        answer(entry);
    }
    entries.extend(tail.iter().filter(|entry| answer(entry)).cloned());
    wanted.is_empty().then_some((entries, sleeps))
}

/// Returns the completion ids of a command other than a sleep.
fn answered_by((code, payload): &JournalItem) -> Vec<u32> {
    match *code {
        Code::GET_LAZY_STATE => vec![decoded::<StateKeyCommand>(payload).result_completion_id],
        Code::GET_LAZY_STATE_KEYS | Code::RUN => vec![decoded::<PlainCommand>(payload).result_completion_id],
        Code::GET_PROMISE | Code::PEEK_PROMISE => vec![decoded::<PromiseCommand>(payload).result_completion_id],
        Code::COMPLETE_PROMISE => vec![decoded::<CompletePromise>(payload).result_completion_id],
        Code::ATTACH_INVOCATION | Code::GET_INVOCATION_OUTPUT => {
            vec![decoded::<InvocationTarget>(payload).result_completion_id]
        }
        Code::CALL => {
            let call = decoded::<Call>(payload);
            vec![call.invocation_id_notification_idx, call.result_completion_id]
        }
        Code::ONE_WAY_CALL => vec![decoded::<OneWayCall>(payload).invocation_id_notification_idx],
        _ => Vec::new(),
    }
}

pub(super) fn decoded<M: Message + Default>(payload: &Bytes) -> M {
    M::decode(payload.clone()).unwrap_or_default()
}
