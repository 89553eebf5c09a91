//! Encodes the row of an invocation, which nearly every command of a flow rewrites.
//!
//! The derived encoder measures all fields first, and calls a function for each key and each number. That takes three
//! times as long. A new field does not compile until it is listed here and in the test, which compares both encoders.

use bytes::Bytes;
use prost::Message as _;

use crate::codec::VERSION;
use crate::command::Target;
use crate::table::{InvocationRow, Status};
use crate::wire::WireWriter;

/// Initial capacity in bytes. It fits the row of a flow that a client has started.
const ROW_BYTES_EXPECTED: usize = 128;

pub(in crate::table) fn invocation(row: &InvocationRow) -> Bytes {
    let mut out = WireWriter(Vec::with_capacity(ROW_BYTES_EXPECTED));
    out.0.push(VERSION);
    write_row(row, &mut out);

    // The overlay counts only the length, so a row that has grown must not keep up to twice as much.
    if out.0.len() > ROW_BYTES_EXPECTED {
        out.0.shrink_to_fit();
    }
    out.0.into()
}

/// Writes the fields in the order of their tags, as prost does.
fn write_row(row: &InvocationRow, out: &mut WireWriter) {
    #[rustfmt::skip]
    let InvocationRow {
        target, status, attempt, created_at, modified_at, journal_len, sinks, invoked_by, idempotency_key, retention_ms,
        failures, last_failure, mailbox_seq, open_sleeps, incarnation, chain, journal_retention_ms, state_ttl_ms,
        one_way, version, schedule, restarted_from, has_failures, started_at, full, journal_bytes, full_at_bytes,
        permits, moves_collections, is_timer, is_withdrawable, awaits_code, skipped_attempts, idle_from, execute_at,
        retries, handled_len, lost_len, is_cancelled_at_rest, is_key_waiter, trace, timer_rule, caller, awaited_ms,
        replaces_letter, owner, standby, input_checksum, signal_life, digest, waiting_build, absence,
    } = row;

    if let Some(target) = target {
        out.begin_bytes(1, target.encoded_len());
        write_target(target, out);
    }
    match status {
        Some(Status::Running(_)) => out.begin_bytes(4, 0),
        Some(other) => other.encode(&mut out.0),
        None => {}
    }
    out.number(8, *attempt);
    out.number(9, *created_at);
    out.number(10, *modified_at);
    out.number(11, *journal_len);
    out.messages(12, sinks);
    out.bytes(13, invoked_by);
    out.optional_text(14, idempotency_key.as_deref());
    out.number(15, *retention_ms);
    out.number(16, *failures);
    out.messages(17, last_failure);
    out.optional_number(18, *mailbox_seq);
    out.number(19, *open_sleeps);
    out.number(20, *incarnation);
    out.messages(21, chain);
    out.number(22, *journal_retention_ms);
    out.number(23, *state_ttl_ms);
    out.number(24, *one_way);
    out.optional_text(25, version.as_deref());
    out.bytes(26, schedule.as_bytes());
    out.bytes(27, restarted_from);
    out.number(28, *has_failures);
    out.number(29, *started_at);
    out.number(30, *full);
    out.number(31, *journal_bytes);
    out.number(32, *full_at_bytes);
    out.messages(33, permits);
    out.number(34, *moves_collections);
    out.number(35, *is_timer);
    out.number(36, *is_withdrawable);
    out.number(37, *awaits_code);
    out.number(38, *skipped_attempts);
    out.number(39, *idle_from);
    out.number(40, *execute_at);
    out.messages(45, retries);
    out.number(46, *handled_len);
    out.number(47, *lost_len);
    out.number(48, *is_cancelled_at_rest);
    out.number(49, *is_key_waiter);
    out.messages(50, trace);
    out.messages(55, timer_rule);
    out.bytes(60, caller.as_bytes());
    out.number(65, *awaited_ms);
    out.number(66, *replaces_letter);
    out.messages(70, owner);
    out.messages(71, standby);
    out.number(72, *input_checksum);
    out.fixed(73, *signal_life);
    out.fixed(74, *digest);
    out.fixed(75, *waiting_build);
    out.enumeration(80, *absence);
}

fn write_target(target: &Target, out: &mut WireWriter) {
    let Target { service, handler, key, access, form, workflow, priority, waits_for_code, part } = target;
    out.bytes(1, service.as_bytes());
    out.bytes(2, handler.as_bytes());
    out.optional_text(3, key.as_deref());
    out.enumeration(4, *access);
    out.enumeration(5, *form);
    out.number(6, *workflow);
    out.enumeration(7, *priority);
    out.number(8, *waits_for_code);
    out.messages(9, part);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::codec;
    use crate::table::{Awaiting, Empty};
    use crate::wire::WireFields;

    /// Returns a target whose fields are all set.
    #[rustfmt::skip]
    fn full_target(number: u64, text: &str) -> Target {
        let choice = number as i32;
        Target {
            service: text.into(), handler: text.into(), key: Some(text.into()), access: choice, form: choice,
            workflow: true, priority: choice, waits_for_code: true, part: Some(Box::default()),
        }
    }

    /// Returns a row whose fields are all set, except for the target and the status.
    #[rustfmt::skip]
    fn full_row(number: u64, text: &str) -> InvocationRow {
        let small = number as u32;
        let bytes = Bytes::copy_from_slice(text.as_bytes());
        InvocationRow {
            target: None, status: None, attempt: small, created_at: number, modified_at: number, journal_len: small,
            sinks: vec![Default::default(); 2], invoked_by: bytes.clone(), idempotency_key: Some(text.into()),
            retention_ms: number, failures: small, last_failure: Some(Default::default()), mailbox_seq: Some(number),
            open_sleeps: small, incarnation: number, chain: vec![Default::default()], journal_retention_ms: number,
            state_ttl_ms: number, one_way: true, version: Some(text.into()), schedule: text.into(),
            restarted_from: bytes, has_failures: true, started_at: number, full: true, journal_bytes: number,
            full_at_bytes: number, permits: vec![Default::default()], moves_collections: true, is_timer: true,
            is_withdrawable: true, awaits_code: true, skipped_attempts: small, idle_from: small, execute_at: number,
            retries: Some(Box::default()), handled_len: small, lost_len: small, is_cancelled_at_rest: true,
            is_key_waiter: true, trace: Some(Box::default()), timer_rule: Some(Box::default()), caller: text.into(),
            awaited_ms: number, replaces_letter: true, owner: Some(Box::default()), standby: Some(Box::default()),
            input_checksum: small, signal_life: number, digest: number, waiting_build: number, absence: number as i32,
        }
    }

    /// Keeps the fields whose bits are set in `mask`, so that two fields with swapped tags show.
    fn some_fields<M: prost::Message + Default>(message: &M, mask: u128) -> M {
        let encoded = message.encode_to_vec();
        let mut fields = WireFields(&encoded);
        let mut kept = Vec::new();
        loop {
            let start = fields.0;
            let Some((tag, _)) = fields.next().unwrap() else { return M::decode(&kept[..]).unwrap() };
            if mask & (1 << (tag % u128::BITS)) != 0 {
                kept.extend_from_slice(&start[..start.len() - fields.0.len()]);
            }
        }
    }

    proptest! {
        #[test]
        fn row_with_any_fields_has_the_bytes_of_prost(
            number in prop_oneof![0..2_u64, 126..130_u64, any::<u64>()],
            text_bytes in prop_oneof![0..2_usize, 126..130_usize],
            status in proptest::option::of(prop::sample::select(vec![
                Status::Scheduled(0),
                Status::Queued(Empty {}),
                Status::Running(Empty {}),
                Status::BackingOff(300),
                Status::Suspended(Awaiting { completions: vec![1], ..Awaiting::default() }),
                Status::Paused(Empty {}),
            ])),
            row_mask: u128,
            target_mask: Option<u128>,
        ) {
            let text = "a".repeat(text_bytes);
            let target = target_mask.map(|mask| some_fields(&full_target(number, &text), mask));
            let row = InvocationRow { target, status, ..some_fields(&full_row(number, &text), row_mask) };
            prop_assert_eq!(invocation(&row), codec::encode(&row));
        }
    }
}
