//! Builds the runs of [repeating timers](abide_model::timer).

use abide_api::Time;
use abide_host::admission::{HandlerRequest, admit};
use abide_model::command::{Access, Form, Invoke};
use abide_model::effect::Work;
use abide_model::id::{InvocationId, Millis};
use abide_model::table::InvocationRow;
use abide_model::timer::{TimerRule, TimerRun};
use abide_model::trace::set_header;
use abide_schedule::Spec;
use bytes::Bytes;

use super::run::{DUE_HEADER, Runner};
use crate::random;

impl Runner {
    /// Builds the command for the due timer `row`, whose request is `work`.
    ///
    /// Returns `None` if this build cannot read the rule, as after a rollback to one that lacks a new zone. The timer
    /// then stays due.
    pub(crate) fn timer_run(
        &self,
        mut work: Work,
        row: &InvocationRow,
        rule: &TimerRule,
        now: Millis,
    ) -> Option<TimerRun> {
        let Ok(Spec::Cron(cron)) = rule.spec.parse() else {
            tracing::warn!(timer = %work.id, rule = rule.spec, "a repeating timer waits for a build that knows its rule");
            return None;
        };
        let due = Millis(rule.due);
        let next = match rule.zone_offset {
            Some(offset) => cron.next_after_run(due, offset, now),
            None => cron.next_after(now),
        };

        let timer = Bytes::copy_from_slice(&work.id.to_bytes());
        set_header(&mut work.headers, DUE_HEADER, Time(due).to_string());
        if let Some(tracer) = &self.tracer {
            tracer.begin(&mut work.headers, random::u128);
        }
        let run = self.admit_run(&work, now).unwrap_or_else(|| copy_run(work, row, now));
        Some(TimerRun {
            timer,
            due: rule.due,
            run,
            next: next.map_or(u64::MAX, |next| next.0),
            zone_offset: next.and_then(|next| cron.offset_at(next)),
        })
    }

    /// Builds a run with the handler's current options, such as the TTL of its state, because a timer outlives deploys.
    fn admit_run(&self, work: &Work, now: Millis) -> Option<Invoke> {
        let (executable, index) = self.registry.handler(&work.target.service, &work.target.handler).ok()?;
        let descriptor = executable.descriptor();
        if descriptor.handlers[index].access == Access::Workflow {
            return None;
        }

        let request = HandlerRequest {
            key: work.target.key.clone(),
            input: work.input.clone(),
            headers: work.headers.clone(),
            one_way: true,
            ..HandlerRequest::default()
        };
        let options = descriptor.options_of(index);
        let (_, mut run) = admit(&*executable, index, &options, request, self.retention, now, random::u128).ok()?;
        run.target.get_or_insert_default().waits_for_code = work.target.waits_for_code;
        Some(run)
    }
}

/// Builds a run with the options that the timer was set with. It waits for its code like any delayed message.
fn copy_run(work: Work, row: &InvocationRow, now: Millis) -> Invoke {
    let id = InvocationId::fresh(work.id.partition_key, now, random::u128());
    let is_flow = work.target.form() == Form::Flow;
    Invoke {
        id: Bytes::copy_from_slice(&id.to_bytes()),
        target: Some(work.target),
        input: work.input,
        headers: work.headers,
        journal_retention_ms: row.journal_retention_ms,
        state_ttl_ms: row.state_ttl_ms,
        awakeable_token: if is_flow { Bytes::copy_from_slice(&random::u128().to_be_bytes()) } else { Bytes::new() },
        ..Invoke::default()
    }
}
