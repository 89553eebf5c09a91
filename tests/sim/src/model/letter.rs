//! Dead letters.

use abide_model::command::{Access, Form, Invoke, LetterCommand, Outcome, OutcomeKind, Target};
use abide_model::error::CONFLICT;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::limits::{LETTER_RETENTION_MS, LETTERS_MAX};
use abide_model::protocol::{
    Code, Failure, Input, Notification, NotificationId, NotificationResult, RawMessage, SIGNAL_CANCEL,
};
use abide_model::table::LetterRow;
use prost::Message as _;

use super::end::EndCause;
use super::{InvocationModel, ModelOptions, PartitionModel, binary};

impl PartitionModel {
    /// Creates a letter for a failure that no caller receives and no operator ordered.
    pub(super) fn letter_of(&mut self, id: InvocationId, inv: &InvocationModel, outcome: &Outcome, by: EndCause) {
        let Some(OutcomeKind::Failure(failure)) = &outcome.kind else { return };
        let unobserved = inv.terms.one_way || (by == EndCause::Exhaustion && inv.sinks.is_empty());
        let was_cancelled = inv.journal.iter().any(is_cancel);
        let cannot_continue = inv.terms.replaces_letter && failure.has_code(CONFLICT);
        let wanted = (by == EndCause::Order && !cannot_continue) || (was_cancelled && outcome.is_cancellation());
        let refused = by == EndCause::Itself && inv.target.run_object().is_some();
        if !unobserved || wanted || refused || inv.target.form() == Form::Edit {
            return;
        }
        let input = inv.journal.first().and_then(|(_, input)| Input::decode(input.clone()).ok()).unwrap_or_default();
        let letter = LetterRow {
            input: input.value.unwrap_or_default().content,
            headers: input.headers,
            parts: inv.later.clone(),
            was_cancelled,
            was_awaited: !inv.terms.one_way && inv.terms.by.is_empty(),
            ..self.blank(id, &inv.target, failure, inv.times.0, inv.attempt, &inv.terms)
        };
        self.leave_letter(letter);
    }

    /// Like [`PartitionModel::letter_of`], for a turn that one command accepted and ran.
    pub(super) fn letter_at_once(&mut self, id: InvocationId, invoke: &Invoke, outcome: &Outcome) {
        let (Some(OutcomeKind::Failure(failure)), Some(target)) = (&outcome.kind, &invoke.target) else { return };
        if invoke.one_way {
            let letter = LetterRow {
                input: invoke.input.clone(),
                headers: invoke.headers.clone(),
                ..self.blank(id, target, failure, self.log_time, 0, &ModelOptions::of(invoke))
            };
            self.leave_letter(letter);
        }
    }

    fn blank(
        &self,
        id: InvocationId,
        target: &Target,
        failure: &Failure,
        created_at: u64,
        attempt: u32,
        terms: &ModelOptions,
    ) -> LetterRow {
        LetterRow {
            invocation: binary(id),
            target: Some(target.clone()),
            failure: Some(failure.clone()),
            created_at,
            failed_at: self.log_time,
            attempt,
            invoked_by: terms.by.clone(),
            retention_ms: terms.retention,
            journal_retention_ms: terms.journal,
            state_ttl_ms: terms.ttl,
            ..LetterRow::default()
        }
    }

    fn leave_letter(&mut self, letter: LetterRow) {
        self.counts.count("dead letters");
        let service = letter.target.as_ref().map(|target| target.service.clone()).unwrap_or_default();
        let counts = self.letter_counts.entry(service.clone()).or_default();
        let newest = self.letters.keys().filter(|key| key.0 == service && key.1 >= counts.2);
        let surplus = (newest.clone().count() + 1).saturating_sub(LETTERS_MAX as usize);
        for oldest in newest.take(surplus.min(16)).cloned().collect::<Vec<_>>() {
            let is_of_client = self.letters[&oldest].invoked_by.is_empty();
            counts.2 = oldest.1;
            if is_of_client && self.log_time < self.letters[&oldest].failed_at + LETTER_RETENTION_MS {
                break;
            }
            counts.2 += 1;
            if is_of_client {
                self.letters.remove(&oldest);
                counts.1 += 1;
                self.counts.count("evicted letters");
            }
        }
        self.letters.insert((service, counts.0), letter);
        counts.0 += 1;
    }

    pub(super) fn apply_letter(&mut self, command: &LetterCommand) {
        let key = (command.service.clone(), command.seq);
        let Some(letter) = self.letters.get(&key).cloned() else { return };
        if !command.redrive_as.is_empty() {
            let runs = letter.target.as_ref().is_some_and(|target| target.access() == Access::Workflow);
            let is_erased = letter.target.as_ref().is_some_and(|target| self.erasures.hides(target));
            if runs || letter.was_cancelled || is_erased || !self.is_free(&command.redrive_as) {
                return;
            }
            if command.records_repeat
                && let Some(new) = InvocationId::from_bytes(&command.redrive_as)
            {
                self.mark_repeated(&letter.invocation, letter.failed_at, new);
            }
            self.accept(&Invoke {
                id: command.redrive_as.clone(),
                target: letter.target,
                input: letter.input,
                headers: letter.headers,
                parts: letter.parts,
                retention_ms: letter.retention_ms,
                journal_retention_ms: letter.journal_retention_ms,
                state_ttl_ms: letter.state_ttl_ms,
                one_way: true,
                invoked_by: letter.invoked_by,
                restarted_from: letter.invocation,
                awakeable_token: command.awakeable_token.clone(),
                ..Invoke::default()
            });
            self.counts.count("redrives");
        }
        self.letters.remove(&key);
    }

    /// Returns whether a new invocation may use the id in `bytes`.
    pub(super) fn is_free(&self, bytes: &[u8]) -> bool {
        InvocationId::from_bytes(bytes).is_some_and(|id| {
            let here = PartitionId::of(id.partition_key, self.count).0 == self.number;
            here && !self.invocations.contains_key(&id) && !self.kept.contains_key(&id)
        })
    }
}

/// Returns whether the journal has a cancellation, and the operations after it neither failed nor timed out.
pub(super) fn is_cleanly_cancelled(journal: &[(Code, bytes::Bytes)]) -> bool {
    let Some(cancelled_at) = journal.iter().position(is_cancel) else { return false };
    let later =
        journal[cancelled_at..].iter().map(|(code, payload)| RawMessage { code: *code, payload: payload.clone() });
    let (notes, commands): (Vec<_>, Vec<_>) = later.partition(|message| message.code.is_notification());
    let ids: Vec<_> = commands.iter().flat_map(|command| command.completion_ids().unwrap_or_default()).collect();
    let begun: Vec<_> = ids.iter().map(|completion| Some(NotificationId::Completion(*completion))).collect();

    let decoded = notes.iter().map(|note| (note.code, note.decode::<Notification>().unwrap_or_default()));
    let results: Vec<_> =
        decoded.filter(|(code, note)| *code == Code::SLEEP_DONE || begun.contains(&note.id)).collect();
    let has_failed = results.iter().any(|(_, note)| match &note.result {
        Some(NotificationResult::Failure(failure)) => !Outcome::failure(failure.clone()).is_bare_cancellation(),
        _ => false,
    });
    let has_timed_out = (cancelled_at..journal.len()).any(|index| starts_with_overdue_work(&journal[index..]));
    let first_wake = results.iter().find_map(|(code, note)| match note.id {
        Some(NotificationId::Completion(sleep)) if *code == Code::SLEEP_DONE && ids.contains(&sleep) => Some(sleep),
        _ => None,
    });
    let last_id = ids.iter().copied().max().unwrap_or_default();
    let has_gap = first_wake.is_some_and(|sleep| (sleep..last_id).any(|id| !ids.contains(&id)));
    !has_failed && !has_timed_out && !has_gap && results.last().is_none_or(|(code, _)| *code != Code::SLEEP_DONE)
}

/// Returns whether the first entry is a step or call that outlasted a sleep and never succeeded.
fn starts_with_overdue_work(entries: &[(Code, bytes::Bytes)]) -> bool {
    let [(code @ (Code::RUN | Code::CALL), payload), later @ ..] = entries else { return false };
    let command = RawMessage { code: *code, payload: payload.clone() };
    let id = command.completion_ids().unwrap_or_default().pop().map(NotificationId::Completion);
    let mut has_outlasted = false;
    for (code, payload) in later.iter().filter(|(code, _)| code.is_notification()) {
        let note = Notification::decode(payload.clone()).unwrap_or_default();
        if note.id == id {
            return has_outlasted && matches!(note.result, Some(NotificationResult::Failure(_)));
        }
        has_outlasted |= *code == Code::SLEEP_DONE;
    }
    has_outlasted
}

fn is_cancel((code, payload): &(Code, bytes::Bytes)) -> bool {
    let note = Notification::decode(payload.clone()).unwrap_or_default();
    *code == Code::SIGNAL && note.id == Some(NotificationId::SignalIndex(SIGNAL_CANCEL))
}
