//! The contents of errors and warnings.

use std::sync::{Arc, Mutex, Once};

use abide::__private::macro_support::{self, Bytes};
use abide::Registry;
use abide::host::outline::decoding_losses;
use abide::host::{Baseline, Executable};
use abide::prelude::*;
use abide::service::Fields;
use tracing::{Event, Level, Metadata, Subscriber, span};

#[derive(Default, Serialize, Deserialize)]
struct BasketLine {
    count: u8,
}

#[object]
struct Basket {
    #[serde(alias = "sum")]
    total: u8,
    lines: Vec<BasketLine>,
}

#[handlers]
impl Basket {
    fn total(&self, _: &Read) -> u8 {
        self.total
    }
}

fn basket() -> Arc<dyn Executable> {
    Registry::builder().bind::<Basket>().build().get("Basket").unwrap()
}

fn stored(name: &str, json: &'static str) -> Fields {
    Fields::from([(name.to_owned(), Bytes::from(json))])
}

#[test]
fn decoding_error_quotes_its_value_only_in_a_check() {
    for json in ["777", "0.777", r#""777""#, r#""`, expected 777""#] {
        let argument = || macro_support::argument::<u8>("add", &Bytes::from(json)).unwrap_err().message;
        let state = basket().instantiate(&stored("total", json)).err().unwrap();
        let received = Terminal::new(500, format!("the value does not fit its type: {}", state.reason));
        for text in [argument(), state.to_string(), macro_support::failure_of(received).message] {
            assert!(!text.contains("777") && text.contains(", expected u8 at line 1"), "{text}");
        }
        assert!(state.with_value().contains("777") && decoding_losses(argument).0.contains("777"));
    }
    let failure = macro_support::argument::<Result<u8, u8>>("add", &Bytes::from(r#""777""#)).unwrap_err();
    assert!(failure.message.contains("unknown variant, expected `Ok` or `Err`"), "{}", failure.message);
}

static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct WarningLog;

impl Subscriber for WarningLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() == Level::WARN
    }
    fn event(&self, event: &Event<'_>) {
        WARNINGS.lock().unwrap().push(format!("{event:?}"));
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// Runs `work`, and counts all warnings so far that name `subject`.
pub(crate) fn warnings_after(subject: &str, work: impl FnOnce()) -> usize {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| tracing::subscriber::set_global_default(WarningLog).unwrap());
    work();
    WARNINGS.lock().unwrap().iter().filter(|warning| warning.contains(subject)).count()
}

#[test]
fn write_that_drops_an_unknown_member_warns_once() {
    let service = basket();
    let before = stored("lines", r#"[{"count":1,"note":"gift"},{"count":2,"note":null}]"#);
    for (lines, expected) in [(r#"[{"count":1},{"count":3}]"#, 0), (r#"[{"count":3},{"count":2}]"#, 1), ("[]", 1)] {
        let instance = service.instantiate(&before).unwrap();
        let mut baseline = Baseline::default();
        baseline.take(&*service, &*instance, &before).unwrap();
        let write = || drop(baseline.write(&*service, &before, stored("lines", lines)));
        assert_eq!(warnings_after("Basket", write), expected, "{lines}");
    }
}

#[test]
fn removal_of_an_entry_with_an_unknown_member_warns_once() {
    #[derive(Serialize, Deserialize)]
    struct Voucher {}

    let json = r#"{"1":{"note":null},"2":{"note":"gift"},"3":{"note":"gift"}}"#;
    let mut vouchers: abide::Map<u8, Voucher> = serde_json::from_str(json).unwrap();
    for (key, expected) in [(1, 0), (2, 1), (3, 1)] {
        assert_eq!(warnings_after("Voucher", || assert!(vouchers.remove(&key).is_some())), expected);
    }
}

#[object]
struct Diary {
    pages: Vec<String>,
    entries: abide::Log<String>,
}

#[handlers]
impl Diary {}

#[test]
fn large_field_warns_once_unless_it_is_a_collection() {
    let service = Registry::builder().bind::<Diary>().build().get("Diary").unwrap();
    for (field, bytes, expected) in
        [("entries", 70_000, 0), ("pages", 60_000, 0), ("pages", 70_000, 1), ("pages", 80_000, 1)]
    {
        let before = Fields::from([(field.to_owned(), crate::machine::json(["x".repeat(bytes)]))]);
        let instance = service.instantiate(&before).unwrap();
        let save = || drop(Baseline::default().save(&*service, &*instance, &before, &mut None, Default::default));
        assert_eq!(warnings_after("Diary", save), expected, "{field} {bytes}");
    }
}
