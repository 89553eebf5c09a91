//! Every cell of the table of [`super`], as a test of its own: `cell::<form>::<state>::<verb>`.

use abide_model::command::{Body, Control, Form, Verb};
use abide_model::effect::{Answer, Effect};
use abide_model::protocol::Failure;

use crate::testing::*;

mod free;
mod restart;
mod verbs;

/// The expected answer to an order.
#[derive(Debug, PartialEq)]
enum ExpectedAnswer {
    Done,
    Appended,
    NotFound,
    AlreadyCompleted,
    Created,
    /// With this status and stable code.
    Refused(u32, String),
}

/// The expected outcome of an order.
#[derive(Debug, PartialEq)]
struct Cell {
    said: ExpectedAnswer,
    after: &'static str,
    /// The kinds of its effects, sorted.
    effects: Vec<&'static str>,
}

fn cell(said: ExpectedAnswer, after: &'static str, effects: &[&'static str]) -> Cell {
    Cell { said, after, effects: effects.to_vec() }
}

fn said(answer: &Answer) -> ExpectedAnswer {
    match answer {
        Answer::Done => ExpectedAnswer::Done,
        Answer::Appended => ExpectedAnswer::Appended,
        Answer::NotFound => ExpectedAnswer::NotFound,
        Answer::AlreadyCompleted => ExpectedAnswer::AlreadyCompleted,
        Answer::Created(new) => {
            assert_eq!(*new, id(50));
            ExpectedAnswer::Created
        }
        Answer::Node(node) => panic!("an order about an invocation makes no node {node}"),
        Answer::Refused(failure) => {
            assert_eq!(failure.metadata[0].key, "abide-code");
            ExpectedAnswer::Refused(failure.code, failure.metadata[0].value.clone())
        }
    }
}

fn kind(effect: &Effect) -> Option<&'static str> {
    Some(match effect {
        Effect::Answered { .. } => return None,
        Effect::Accepted { .. } => "accepted",
        Effect::Completed { .. } => "completed",
        Effect::Abort { .. } => "abort",
        Effect::AttemptStopped { .. } => "rested",
        Effect::Start { .. } => "start",
        Effect::Enqueued { .. } => "enqueued",
        Effect::Notify { .. } => "notify",
        Effect::TimerSet { .. } => "timer",
        other => panic!("not an effect of an order: {other:?}"),
    })
}

fn wrong_state() -> ExpectedAnswer {
    ExpectedAnswer::Refused(409, "AB0419".into())
}

fn early() -> ExpectedAnswer {
    ExpectedAnswer::Refused(425, "AB0425".into())
}

fn expected(form: Form, state: &'static str, verb: Verb) -> Cell {
    let flow = form == Form::Flow;
    let waits = matches!(state, "scheduled" | "pending" | "first");
    let refused = |said| cell(said, state, &[]);
    match (state, verb) {
        ("unknown", _) => refused(ExpectedAnswer::NotFound),
        ("completed", Verb::Purge) => cell(ExpectedAnswer::Done, "unknown", &[]),
        ("completed", Verb::PurgeJournal) => cell(ExpectedAnswer::Done, "completed", &[]),
        ("completed", Verb::Restart) if flow => {
            cell(ExpectedAnswer::Created, "completed", &["accepted", "enqueued", "start"])
        }
        ("completed", Verb::Restart) => cell(ExpectedAnswer::Created, "completed", &["accepted", "enqueued"]),
        ("completed", _) => refused(ExpectedAnswer::AlreadyCompleted),
        (_, Verb::Commit | Verb::Abort) => refused(wrong_state()),
        (_, Verb::Purge | Verb::PurgeJournal) => refused(wrong_state()),
        (_, Verb::Restart) => refused(if waits { early() } else { wrong_state() }),
        ("scheduled", Verb::Reschedule) => cell(ExpectedAnswer::Done, "scheduled", &["timer"]),
        (_, Verb::Reschedule) => refused(wrong_state()),
        (_, Verb::Cancel | Verb::Kill) if waits => {
            cell(ExpectedAnswer::Done, "completed", &["abort", "completed", "timer"])
        }
        (_, Verb::Pause) if waits => refused(wrong_state()),
        (_, Verb::Resume) if waits => refused(early()),
        (_, Verb::Cancel) if !flow => cell(ExpectedAnswer::Done, "completed", &["abort", "completed", "timer"]),
        ("running", Verb::Cancel) => cell(ExpectedAnswer::Appended, "running", &["notify"]),
        (_, Verb::Cancel) => cell(ExpectedAnswer::Appended, "running", &["start"]),
        (_, Verb::Kill) => cell(ExpectedAnswer::Done, "completed", &["abort", "completed", "timer"]),
        ("running", Verb::Pause) => cell(ExpectedAnswer::Appended, "paused", &["abort", "rested"]),
        (_, Verb::Pause) => cell(ExpectedAnswer::Done, "paused", &[]),
        ("running", Verb::Resume) => refused(ExpectedAnswer::Done),
        (_, Verb::Resume) => cell(ExpectedAnswer::Done, "running", &["start"]),
    }
}

fn control(verb: Verb) -> Body {
    let new_id = bytes(id(50));
    Body::Control(Control { new_id, execute_at: 7000, ..Control::new(id(1), verb) })
}

fn check(form: Form, state: &'static str, verb: Verb) {
    let mut world = placed(form, state).expect("every state in the table is reachable");
    let before = world.rows.clone();
    let effects = world.apply_request(5, control(verb));
    let answers = effects.iter().filter_map(|effect| match effect {
        Effect::Answered { request: 5, answer } => Some(answer),
        _ => None,
    });
    let answers: Vec<_> = answers.collect();
    let [answer] = answers[..] else { panic!("one answer, not {answers:?}") };
    let mut kinds: Vec<_> = effects.iter().filter_map(kind).collect();
    kinds.sort_unstable();
    kinds.dedup();
    let place = match world.status(id(1)) {
        "pending" if state == "first" => "first",
        status => status,
    };
    let found = Cell { said: said(answer), after: place, effects: kinds };
    let expected = expected(form, state, verb);
    assert_eq!(found, expected);
    if let Answer::Refused(Failure { message, .. }) = answer {
        let named = if state == "first" { "pending" } else { state };
        assert!(message.contains(named), "the refusal names the state: {message}");
        assert_eq!(world.rows, before, "a refusal changes nothing");
    }
    if expected.said == ExpectedAnswer::Done && expected.after == "running" && expected.effects.is_empty() {
        assert_eq!(world.rows, before);
    }
}

macro_rules! cells {
    ($($form:ident = $of:expr => [$($state:ident = $word:literal),*];)*) => {
        mod cell {
            $(pub(super) mod $form {
                $(pub(super) mod $state {
                    cells!(@verbs $of, $word;
                        cancel Cancel, kill Kill, pause Pause, resume Resume, purge Purge, purge_journal PurgeJournal,
                        restart Restart, reschedule Reschedule);
                })*
            })*
        }
    };
    (@verbs $of:expr, $word:literal; $($name:ident $verb:ident),*) => {
        $(#[test]
        fn $name() {
            super::super::super::check($of, $word, abide_model::command::Verb::$verb);
        })*
    };
}

cells! {
    turn = abide_model::command::Form::Turn => [scheduled = "scheduled", pending = "pending", first = "first",
        running = "running", backing_off = "backing-off", paused = "paused", completed = "completed",
        unknown = "unknown"];
    flow = abide_model::command::Form::Flow => [scheduled = "scheduled", pending = "pending", running = "running",
        backing_off = "backing-off", suspended = "suspended", paused = "paused", completed = "completed",
        unknown = "unknown"];
}

#[test]
fn table_covers_every_status() {
    let of = |form| PLACES.into_iter().filter(move |place| placed(form, place).is_some()).count();
    assert_eq!((of(Form::Turn), of(Form::Flow)), (8, 8));
}
