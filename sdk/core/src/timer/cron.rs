//! Named timers for the times of a cron expression.

use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::Header;
use abide_model::timer::{NAME_HEADER, TimerRule};
use abide_schedule::Cron;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::calls::{Request, TurnCaller};
use crate::error::{HandlerError, Terminal};
use crate::flow::FlowCaller;

/// The header that tells a timer's handler which time it runs for. The clock cannot, because it may be behind after a
/// failover. HTTP does not allow this name, so no outside caller can move a timer with it.
const RUN_HEADER: &str = ":cron";

/// One time of a cron expression. Journals and headers store it.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Run {
    /// Milliseconds since 1970.
    due: u64,
    /// The zone's offset from UTC at `due`, in seconds.
    offset: i32,
}

impl Run {
    fn rule(self, expression: &str, zone: &str, repeats: bool) -> Box<TimerRule> {
        let spec = format!("cron {expression} {zone}");
        Box::new(TimerRule { spec, repeats, due: self.due, zone_offset: Some(self.offset), ..TimerRule::default() })
    }
}

impl<T, E> Request<TurnCaller<'_>, T, E> {
    /// Sends the request at each time of the cron `expression` in the IANA time `zone`, as the timer `name` of the
    /// object that receives it.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// use abide::prelude::*;
    ///
    /// #[object]
    /// struct Site {
    ///     nights: u32,
    /// }
    ///
    /// #[handlers]
    /// impl Site {
    ///     fn open(&mut self, cx: &mut Turn, zone: String) -> Result<(), Terminal> {
    ///         cx.object::<Site>(cx.key()).night().set_repeating_timer("night", "0 2 * * *", &zone)
    ///     }
    ///
    ///     #[handler(private)]
    ///     fn night(&mut self, _cx: &mut Turn) {
    ///         self.nights += 1;
    ///     }
    /// }
    /// # fn main() {}
    /// ```
    ///
    /// Setting the timer unchanged does nothing, so any handler may make sure that it is set. It continues after a run
    /// that fails or is killed. It ends with [`Turn::cancel_timer`](crate::turn::Turn::cancel_timer), with another timer of
    /// this name, or when the object is deleted, erased or expires.
    ///
    /// A run that is late, as after an outage, or that waits in the mailbox, stands for all times that pass meanwhile.
    ///
    /// # Errors
    /// [`Terminal`] with code 400 if the expression or the zone is invalid. An earlier timer then stays.
    pub fn set_repeating_timer(self, name: impl Into<String>, expression: &str, zone: &str) -> Result<(), Terminal> {
        let name = name.into();
        let run = self.next_run(&name, expression, zone)?;
        self.header(NAME_HEADER, name).push(Some(Millis(run.due)), Some(run.rule(expression, zone, true)));
        Ok(())
    }

    /// Like `set_timer`, to start at the next time of the cron `expression` in the IANA time `zone`. Returns that time.
    ///
    /// The timer fires once. For a job that repeats, use `set_repeating_timer`.
    ///
    /// An earlier timer with the same name, expression, zone, handler and argument stays in its place, even if it is
    /// due and waits in the mailbox. The call then sets no further timer.
    ///
    /// A timer that sets itself again runs once for each time, also when the clocks change. If it is more than ten
    /// seconds late, as after an outage, that run stands for all times that have passed.
    ///
    /// # Errors
    /// [`Terminal`] with code 400 if the expression or the zone is invalid. An earlier timer then stays.
    pub fn set_timer_cron(self, name: impl Into<String>, expression: &str, zone: &str) -> Result<Millis, Terminal> {
        let name = name.into();
        let run = self.next_run(&name, expression, zone)?;
        self.with_run(name, run).push(Some(Millis(run.due)), Some(run.rule(expression, zone, false)));
        Ok(Millis(run.due))
    }

    fn next_run(&self, name: &str, expression: &str, zone: &str) -> Result<Run, Terminal> {
        let turn = self.caller.turn;
        let current = current_run(turn.unnoted_headers(), &self.timer_id(name));
        next_run(expression, zone, current, turn.now()).map_err(invalid)
    }
}

impl<T: DeserializeOwned + 'static, E: HandlerError> Request<FlowCaller, T, E> {
    /// Like `set_repeating_timer` in a turn. The journal records the first time as a step `cron`.
    ///
    /// # Errors
    /// [`Terminal`] with code 400 if the expression or the zone is invalid.
    pub fn set_repeating_timer(self, name: impl Into<String>, expression: &str, zone: &str) -> Result<(), Terminal> {
        let name = name.into();
        let run = self.next_run(&name, expression, zone)?;
        self.header(NAME_HEADER, name).begin_send(Some(Millis(run.due)), Some(run.rule(expression, zone, true)));
        Ok(())
    }

    /// Like `set_timer_cron` in a turn. The journal records the result as a step `cron`, so a replay gets the same one
    /// under other rules of the zone.
    ///
    /// # Errors
    /// [`Terminal`] with code 400 if the expression or the zone is invalid.
    pub fn set_timer_cron(self, name: impl Into<String>, expression: &str, zone: &str) -> Result<Millis, Terminal> {
        let name = name.into();
        let run = self.next_run(&name, expression, zone)?;
        self.with_run(name, run).begin_send(Some(Millis(run.due)), Some(run.rule(expression, zone, false)));
        Ok(Millis(run.due))
    }

    fn next_run(&self, name: &str, expression: &str, zone: &str) -> Result<Run, Terminal> {
        let timer = self.timer_id(name);
        let mut replay = self.caller.replay.borrow_mut();
        let recorded = replay.instant_step("cron", |replay| {
            let run = next_run(expression, zone, current_run(&replay.facts.headers, &timer), replay.now());
            serde_json::json!(run).to_string().into()
        });
        let run: Result<Run, String> = serde_json::from_slice(&recorded).unwrap_or_else(|error| {
            replay.fail(crate::attempt::other_type("a cron timer", &error.to_string()), None);
            Err(error.to_string())
        });
        run.map_err(invalid)
    }
}

impl<C, T, E> Request<C, T, E> {
    /// Identifies the timer `name` of the object that receives this request.
    fn timer_id(&self, name: &str) -> String {
        let key = self.target.key.as_deref().unwrap_or_default();
        InvocationId::timer_alias(&self.target.service, key, name).to_string()
    }

    /// Makes the request the timer `name` for the time of `run`.
    fn with_run(mut self, name: String, run: Run) -> Self {
        let timer = self.timer_id(&name);
        // The handler may forward the headers of its own run.
        self.headers.retain(|header| header.key != RUN_HEADER);
        self.headers.push(Header { key: RUN_HEADER.to_owned(), value: format!("{timer} {} {}", run.due, run.offset) });
        self.headers.push(Header { key: NAME_HEADER.to_owned(), value: name });
        self
    }
}

/// Returns the run of `timer` that started the invocation with these headers.
fn current_run(headers: &[Header], timer: &str) -> Option<Run> {
    let header = headers.iter().find(|header| header.key == RUN_HEADER)?;
    let (due, offset) = header.value.strip_prefix(timer)?.strip_prefix(' ')?.split_once(' ')?;
    Some(Run { due: due.parse().ok()?, offset: offset.parse().ok()? })
}

fn next_run(expression: &str, zone: &str, current: Option<Run>, now: Millis) -> Result<Run, String> {
    let cron = Cron::new(expression, zone).map_err(|error| error.to_string())?;
    let due = match current {
        Some(current) => cron.next_after_run(Millis(current.due), current.offset, now),
        None => cron.next_after(now),
    };
    let run = due.and_then(|due| Some(Run { due: due.0, offset: cron.offset_at(due)? }));
    run.ok_or_else(|| format!("cron expression `{expression}`: it has no further time"))
}

fn invalid(reason: String) -> Terminal {
    Terminal::new(400, reason)
}
