//! The object of the workload. Writes leave marks, and responses list them, so clients see the order of all writes.

use abide::prelude::*;

use crate::history::{BinderAction, BinderMark, BinderUser, BinderView, EndlessWait, PREFIXED_KEYS, TICKS};

/// Longer than any round.
const FOREVER: Duration = Duration::from_secs(24 * 60 * 60);
const TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLLS_MAX: usize = 5;
/// The number of new marks that end a long poll.
const POLLED_MARKS: usize = 3;

pub(crate) fn prefix(round: u64) -> String {
    format!("{round}.team.")
}

pub(crate) fn key_name(round: u64, key: usize) -> String {
    // The other keys miss the prefix only by its last character.
    if PREFIXED_KEYS.contains(&key) { format!("{}{key}", prefix(round)) } else { format!("{round}.team{key}") }
}

pub(crate) fn export_key(number: usize) -> String {
    format!("export-{number}")
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct BinderInput {
    pub(crate) round: u64,
    pub(crate) id: usize,
    pub(crate) action: BinderAction,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct FiredTimer {
    id: usize,
    /// The idempotency key. A named timer has none.
    key: Option<usize>,
}

#[object(authorize = Self::allows)]
pub struct Binder {
    marks: Vec<BinderMark>,
    label: Option<u8>,
    #[index(unique)]
    name: Option<String>,
    owner: Option<BinderUser>,
    /// The idempotency key of the pending timer.
    timer: Option<usize>,
    ticks: Vec<String>,
    /// The number of marks that `write` has left.
    written: usize,
}

impl Binder {
    fn allows(&self, request: &AccessRequest) -> bool {
        BinderUser::ALL.iter().any(|user| request.caller() == Some(user.name()) && user.has_access(self.owner))
    }

    fn view(&self) -> BinderView {
        BinderView { marks: self.marks.clone(), label: self.label, name: self.name.clone(), ticks: self.ticks.clone() }
    }

    fn replace_timer(&mut self, cx: &Turn, BinderInput { id, action, .. }: BinderInput) {
        let timer = |key: usize| {
            cx.object::<Self>(cx.key()).fire(FiredTimer { id, key: Some(key) }).idempotency_key(key.to_string())
        };
        let previous = self.timer.take();
        if let Some(invocation) = previous.and_then(|key| timer(key).invocation_id()) {
            cx.cancel(invocation);
        }
        if let Some(delay) = action.timer_delay() {
            let key = previous.filter(|_| matches!(action, BinderAction::MoveTimer(_))).unwrap_or(id);
            timer(key).send_after(delay);
            self.timer = Some(key);
        }
    }
}

#[handlers]
impl Binder {
    fn read(&self, _cx: &Read, _input: BinderInput) -> BinderView {
        self.view()
    }

    fn write(&mut self, cx: &mut Turn, input: BinderInput) -> Result<BinderView, Terminal> {
        if input.action.leaves_mark() {
            self.marks.push(BinderMark::Ran(input.id));
            self.written += 1;
        }
        match input.action {
            BinderAction::Label(label) => self.label = Some(label),
            BinderAction::Fail => return Err(Terminal::new(422, "failed on request")),
            BinderAction::HandOver(owner) => self.owner = owner,
            BinderAction::Claim(name) => self.name = Some(format!("{}.{name}", input.round)),
            BinderAction::Relay { to } => {
                let append = BinderInput { action: BinderAction::Append, ..input };
                cx.object::<Self>(key_name(input.round, to)).write(append).send();
            }
            BinderAction::Export(number) => {
                let fetch = BinderInput { action: BinderAction::Fetch(number), ..input };
                cx.object::<Self>(cx.key()).write(fetch).idempotency_key(export_key(number)).send();
            }
            BinderAction::SetTimer(_) | BinderAction::MoveTimer(_) | BinderAction::CancelTimer => {
                self.replace_timer(cx, input);
            }
            BinderAction::SetNamedTimer { name, delay } => {
                let timer = FiredTimer { id: input.id, key: None };
                cx.object::<Self>(cx.key()).fire(timer).set_timer(name.to_string(), delay);
            }
            BinderAction::CancelNamedTimer { name } => cx.cancel_timer::<Self>(cx.key(), &name.to_string()),
            BinderAction::SetRepeatingTimer if self.ticks.len() < TICKS => {
                cx.object::<Self>(cx.key()).tick().set_repeating_timer("tick", "* * * * * *", "UTC")?;
            }
            _ => {}
        }
        Ok(self.view())
    }

    fn fire(&mut self, _cx: &mut Turn, timer: FiredTimer) {
        self.marks.push(BinderMark::Fired(timer.id));
        self.timer.take_if(|key| Some(*key) == timer.key);
    }

    fn tick(&mut self, cx: &mut Turn) {
        let due = cx.headers().iter().find(|header| header.key == "x-abide-scheduled-at");
        self.ticks.push(due.map(|header| header.value.clone()).unwrap_or_default());
        if self.ticks.len() >= TICKS {
            cx.cancel_timer::<Self>(cx.key(), "tick");
        }
    }

    fn remove(&mut self, cx: &mut Turn, input: BinderInput) {
        match input.action {
            BinderAction::EraseKey(_) => cx.erase(),
            BinderAction::ErasePrefix(_) => cx.erase_prefix::<Self>(prefix(input.round)),
            _ => cx.delete(),
        }
    }

    async fn hold(&mut self, cx: &mut Flow, input: BinderInput) -> Result<BinderView, Terminal> {
        let id = cx.run("id", || async { Ok(input.id) }).await?;
        if let BinderAction::Hold(span) = input.action {
            cx.sleep(span).await?;
        }
        self.marks.push(BinderMark::Ran(id));
        Ok(self.view())
    }

    /// Fails if a second turn has run before it, or if its timeout hides a turn. The checker sees that as a lost write.
    async fn await_turn(&mut self, cx: &mut Flow, input: BinderInput) -> Result<BinderView, Terminal> {
        let span = if let BinderAction::AwaitTurn(span) = input.action { span } else { TIMEOUT };
        let before = self.written;
        // The 403 after a hand-over counts as a change too, and the flow's write must still commit.
        let has_changed = cx.timeout(span, cx.until(self, move |binder| binder.written != before)).await.is_ok();
        let is_deleted = self.written == 0;
        if self.written != before + usize::from(has_changed) && !is_deleted {
            return Err(Terminal::new(500, "the wait has missed a change"));
        }
        self.marks.push(BinderMark::Ran(input.id));
        Ok(self.view())
    }

    async fn poll(&self, cx: &mut Flow, input: BinderInput) -> Result<BinderView, Terminal> {
        let mut view = self.view();
        for _ in 0..POLLS_MAX {
            cx.sleep(POLL_INTERVAL).await?;
            view = cx.object::<Self>(cx.key()).read(input).await?;
            if view.marks.len() >= self.marks.len() + POLLED_MARKS {
                break;
            }
        }
        Ok(view)
    }

    #[handler(retry(initial = "10ms", max_attempts = 3))]
    async fn time_out(&self, cx: &mut Flow, input: BinderInput) {
        let step = || cx.run("fail", || async { Err::<(), _>(std::io::Error::other("failed on request").into()) });
        let has_fired = match input.action {
            BinderAction::TimeOut(EndlessWait::BackingOffStep) => {
                cx.timeout(TIMEOUT, step().retry(RetryPolicy::attempts(100).initial(FOREVER))).await.is_err()
            }
            BinderAction::TimeOut(EndlessWait::ExhaustedStep) => cx.timeout(TIMEOUT, step()).await.is_err(),
            _ => cx.timeout(TIMEOUT, cx.sleep(FOREVER)).await.is_err(),
        };
        if has_fired {
            cx.object::<Self>(cx.key()).write(input).send();
        }
    }
}
