//! The defaults that a flow stores, and defaults that differ between two decodings.

use std::cell::{Cell, RefCell};

use abide::host::Execution as _;
use abide::prelude::*;
use abide::{Log, Map};
use abide_model::protocol::{Code, NotificationId, NotificationResult, PlainCommand, RawMessage, SetState, Value};
use abide_model::restart::DEFAULT_ENTRY;
use abide_model::table::JournalRow;
use serde_json::json;

use crate::diagnostics::warnings_after;
use crate::machine::{Ended, World, json};

const SECOND: Duration = Duration::from_secs(1);

thread_local! {
    static LAST_NUMBER: Cell<u64> = const { Cell::new(0) };
    static UNIX_SECONDS: Cell<u64> = const { Cell::new(1_800_000_000) };
    static COPIES_DEFAULTS: Cell<u32> = const { Cell::new(0) };
    /// The values that steps have passed to the outside.
    static PRINTED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

fn next_number() -> u64 {
    LAST_NUMBER.replace(LAST_NUMBER.get() + 1)
}

fn unix_seconds() -> u64 {
    UNIX_SECONDS.get()
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Ticket {
    #[serde(default = "next_number")]
    number: u64,
    #[serde(default, alias = "phone")]
    mobile: String,
    #[serde(default, skip_serializing)]
    pin: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum PrintJob {
    Tickets {
        tickets: Vec<Ticket>,
    },
    Stamp {
        #[serde(default = "unix_seconds")]
        at: u64,
    },
    Voucher {
        #[serde(skip_deserializing, default = "next_number")]
        code: u64,
    },
}

fn one_copy() -> u32 {
    COPIES_DEFAULTS.set(COPIES_DEFAULTS.get() + 1);
    1
}

fn printer_key() -> String {
    "key_0123456789".to_owned()
}

#[derive(Debug, Serialize, Deserialize)]
struct Poster<T> {
    #[serde(default = "one_copy")]
    copies: u32,
    #[serde(default = "printer_key")]
    key: String,
    inserts: Option<Vec<T>>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Insert {
    Blank,
    Coupon {
        #[serde(default = "next_number")]
        number: u64,
    },
}

#[derive(Deserialize)]
struct Payment {
    #[serde(default = "jiff::Timestamp::now", alias = "at")]
    received_at: jiff::Timestamp,
    refunded_at: Option<jiff::Timestamp>,
    #[serde(default)]
    note: String,
}

async fn print_twice(cx: &mut Flow, text: String) -> Result<(), Terminal> {
    for name in ["original", "copy"] {
        let print = || async {
            PRINTED.with_borrow_mut(|printed| printed.push(text.clone()));
            Ok(())
        };
        cx.run(name, print).await?;
    }
    Ok(())
}

#[object]
struct Kiosk {
    sold: u32,
}

#[handlers]
impl Kiosk {
    async fn print(&mut self, cx: &mut Flow, job: PrintJob) -> Result<(), Terminal> {
        print_twice(cx, format!("{job:?}")).await
    }

    #[handler(eager_steps = true)]
    async fn preview(&self, cx: &mut Flow, job: PrintJob) -> Result<(), Terminal> {
        print_twice(cx, format!("{job:?}")).await
    }

    async fn print_poster(&self, cx: &mut Flow, poster: Poster<u8>) -> Result<(), Terminal> {
        print_twice(cx, format!("{poster:?}")).await
    }

    async fn print_inserts(&self, cx: &mut Flow, poster: Poster<Insert>) -> Result<(), Terminal> {
        print_twice(cx, format!("{poster:?}")).await
    }

    async fn issue_blank(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("issue", || async { Ok(json!({})) }).await?;
        cx.sleep(SECOND).await?;
        cx.signal("never").await
    }

    async fn issue(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let ticket: Ticket = cx.run("issue", || async { unreachable!("the result is journaled") }).await?;
        cx.sleep(SECOND).await?;
        print_twice(cx, format!("{ticket:?}")).await
    }

    async fn await_payments(&self, cx: &mut Flow) -> Result<(), Terminal> {
        for Payment { received_at, refunded_at, note } in cx.signal::<Vec<Payment>>("paid").await? {
            print_twice(cx, format!("{received_at} {refunded_at:?} {note}")).await?;
        }
        Ok(())
    }

    async fn idle(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(SECOND).await
    }
}

/// Crashes at each commit, and returns the one value that all steps have seen in the last run.
#[track_caller]
fn only_printed(start: impl Fn() -> World) -> String {
    let mut printed = Vec::new();
    for crash in 0..4 {
        let mut world = start();
        if world.run_crashing(crash) == Ended::Crashed {
            UNIX_SECONDS.set(UNIX_SECONDS.get() + 1);
            world.suspend = true;
            assert_eq!(world.run(), Ended::Done);
        }
        printed = PRINTED.take();
        printed.dedup();
        assert_eq!(printed.len(), 1, "crash {crash}: {printed:?}");
    }
    printed.remove(0)
}

fn tickets() -> bytes::Bytes {
    json(json!({ "kind": "Tickets", "tickets": [{ "number": 700 }, { "phone": "0123456789", "pin": "secret" }] }))
}

#[test]
fn random_default_of_an_argument_is_the_same_in_every_attempt() {
    for handler in ["print", "preview"] {
        let printed = only_printed(|| World::new::<Kiosk>(handler, tickets()));
        assert!(["700", "0123456789", "secret"].iter().all(|given| printed.contains(given)), "{printed}");
    }
}

#[test]
fn random_default_deep_in_a_plain_type_is_the_same_in_every_attempt() {
    only_printed(|| World::new::<Kiosk>("print_inserts", json(json!({ "inserts": [{ "Coupon": {} }] }))));
}

#[test]
fn plain_argument_with_constant_defaults_is_decoded_once_and_adds_no_entry() {
    let count_decodings = || {
        let mut world = World::new::<Kiosk>("print_poster", json(json!({})));
        assert_eq!(world.run(), Ended::Done);
        assert!(world.journal.iter().all(|entry| entry.message().code != Code::GATE));
        COPIES_DEFAULTS.take()
    };
    // The first flow also examines the type.
    count_decodings();
    assert_eq!(count_decodings(), 1);
}

#[test]
fn default_from_a_coarse_clock_is_the_same_in_every_attempt() {
    only_printed(|| World::new::<Kiosk>("print", json(json!({ "kind": "Stamp" }))));
}

#[test]
fn random_default_that_a_deploy_adds_to_a_step_result_is_the_same_in_every_attempt() {
    only_printed(|| {
        let mut world = World::new::<Kiosk>("issue_blank", json(()));
        world.run();
        world.deploy::<Kiosk>("issue");
        world
    });
}

#[test]
fn only_random_defaults_add_an_entry_which_earlier_releases_read_as_a_gate() {
    let gates = |input| {
        let mut world = World::new::<Kiosk>("print", input);
        world.suspend = true;
        world.run();
        let gates = world.journal.iter().map(JournalRow::message).filter(|entry| entry.code == Code::GATE);
        Vec::from_iter(gates.map(|gate| gate.decode::<PlainCommand>().unwrap().name))
    };
    assert_eq!(gates(tickets()), ["$abide.defaults of the argument"]);
    assert!(gates(json(json!({ "kind": "Tickets", "tickets": [{ "number": 1 }] }))).is_empty());
}

#[test]
fn random_default_that_json_cannot_set_is_a_mistake() {
    let mut world = World::new::<Kiosk>("print", json(json!({ "kind": "Voucher" })));
    let mut attempt = world.start();
    assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Done);
    assert!(attempt.take_mistake().unwrap().contains("PrintJob` has a random default"));
}

#[test]
fn signal_warns_once_and_only_if_it_lacks_a_time_that_is_no_option() {
    let complete = json!({ "at": "2027-01-01T00:00:00Z" });
    for (payments, expected) in [(json!([complete]), 0), (json!([complete, {}]), 1), (json!([{}]), 1)] {
        let mut world = World::new::<Kiosk>("await_payments", json(()));
        let value = NotificationResult::Value(Value { content: json(&payments) });
        world.notify(Code::SIGNAL, NotificationId::SignalName("paid".to_owned()), value);
        let receive = || assert_eq!(world.run(), Ended::Done);
        assert_eq!(warnings_after("defaults::Payment", receive), expected, "{payments}");
    }
    assert_eq!(warnings_after("received_at", || ()), 1);
}

#[test]
fn entry_that_lacks_a_random_member_warns_once() {
    let tickets: Map<u8, Ticket> = serde_json::from_str(r#"{"1":{"number":1},"2":{}}"#).unwrap();
    assert_eq!(warnings_after("defaults::Ticket", || drop(tickets.get(&1))), 0);
    assert_eq!(warnings_after("defaults::Ticket", || assert_ne!(tickets.get(&2), tickets.get(&2))), 1);
}

#[test]
fn migration_of_entries_stores_their_random_defaults() {
    let mut map: Map<u8, Ticket> = serde_json::from_str(r#"{"1":{}}"#).unwrap();
    assert_eq!(map.migrate(None, |_: u8, (): ()| None), None);
    assert_eq!(map.get(&1).unwrap(), map.get(&1).unwrap());

    let mut log: Log<Ticket> = serde_json::from_str("[{},{}]").unwrap();
    assert_eq!(log.migrate(0, |ticket| ticket), None);
    assert_eq!(log.get(0), log.get(0));
    assert_ne!(log.get(0), log.get(1));
}

fn idle_world() -> World {
    let mut world = World::new::<Kiosk>("idle", json(()));
    assert_eq!(world.run(), Ended::Done);
    world
}

#[object]
#[derive(Serialize, Deserialize)]
struct Till {
    cents: u32,
}

#[test]
fn object_with_its_own_serde_derives_loads_defaults() {
    assert_eq!(serde_json::from_str::<Till>("{}").unwrap().cents, 0);
}

#[test]
fn flow_without_a_change_creates_no_object() {
    assert_eq!(idle_world().field("sold"), None);
}

#[test]
fn journal_in_which_an_idle_flow_stored_defaults_replays() {
    let mut world = idle_world();
    let default = SetState { key: "sold".into(), value: Some(Value { content: json(0) }), name: DEFAULT_ENTRY.into() };
    let output = world.journal.pop().unwrap();
    world.apply(vec![RawMessage::new(Code::SET_STATE, &default), output.message()]);
    world.state.clear();
    assert_eq!(world.start().rehearse(), Ok(()));
}
