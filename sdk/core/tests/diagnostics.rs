//! The contents of errors and warnings.

use std::sync::Arc;

use abide::__private::macro_support::{self, Bytes};
use abide::__private::outline::decoding_losses;
use abide::Registry;
use abide::prelude::*;
use abide::service::{Executable, Fields};

#[derive(Default, Serialize, Deserialize)]
struct BasketLine {
    count: u8,
}

#[object(retry(max_attempts = 3, exhausted = "fail"))]
struct Basket {
    #[serde(alias = "sum")]
    total: u8,
    lines: Vec<BasketLine>,
}

#[handlers]
impl Basket {
    #[handler(retry(max_attempts = 70))]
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

#[test]
fn defaults_are_uncertain_only_if_a_conversion_may_apply() {
    let defaults = abide::__private::default_fields(&*basket()).unwrap();
    let mut layout = basket().instantiate(&defaults).unwrap().layout();
    for (name, expected) in [("total", false), ("unknown", false), ("sum", true), (abide::__private::MOVES, true)] {
        assert_eq!(layout.may_override_defaults(name, &defaults), expected, "{name}");
    }
    layout.is_complete = false;
    assert!(layout.may_override_defaults("unknown", &defaults));
    layout.migrate = Some(Fields::clear);
    assert!(layout.may_override_defaults("total", &defaults));
}

#[test]
fn handler_retry_warns_only_of_omitted_options_that_its_type_changes() {
    let expected = "`retry` of `Basket/total` resets the type's `exhausted` to its default; set it on the handler too";
    assert_eq!(basket().warnings(), [expected]);
}
