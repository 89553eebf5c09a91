//! Encodes arguments and results as JSON. `()` is an empty body.

use std::any::{TypeId, type_name};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::decoding::{record_losses, undecoded};
use crate::json::losses::recode_losses;
use crate::json::{Recode, Scan, Sets, ValueType, ignored_members, loads_changed, may_serialize_again, recode};
use crate::proof::TypeProof;
use crate::random_defaults::suspects;
use crate::redact::without_value;
use crate::warned::WarnedSubjects;
use crate::{changed_values, panics, polling};

/// Most levels of lists and objects that `serde_json` decodes.
const DEPTH_MAX: usize = 127;

/// The JSON of a value.
#[derive(Default)]
pub(crate) struct Encoded {
    pub(crate) bytes: Bytes,
    /// The reason why `bytes` would not load.
    pub(crate) loss: Option<String>,
    /// Whether `bytes` load as another value.
    pub(crate) is_changed: bool,
    /// Whether the value contains NaN or an infinity.
    pub(crate) has_lost_number: bool,
    /// The hash sets in the value; collected during replay only.
    pub(crate) sets: Option<Sets>,
}

impl Encoded {
    /// Encodes `value` and checks its numbers and its depth.
    pub(crate) fn new<T: Serialize>(value: &T) -> Result<Self, String> {
        let json = to_json(value)?;
        let needs_scan = polling::is_replaying() || json.contains("null");
        let scan = if needs_scan { scan(value, &json, None).unwrap_or_default() } else { Scan::default() };
        let loss = scan.lost_number().or_else(|| excess_depth(&json));
        let has_lost_number = scan.non_finite.count > 0;
        Ok(Self { bytes: json.into(), loss, is_changed: false, has_lost_number, sets: scan.sets })
    }

    /// Like [`Encoded::new`], and checks that the bytes load.
    pub(crate) fn verified<T: Serialize + DeserializeOwned>(value: &T) -> Result<Self, String> {
        let json = to_json(value)?;
        // A `Serialize` that consumes its value may panic in a second pass, which leaves nothing to compare.
        let decode_only = || serde_json::from_str::<T>(&json).map(|_| false);
        let Some(scan) = scan(value, &json, Some(recode::<T>)) else {
            return Ok(Self { loss: decode_only().err().map(decoding_loss), bytes: json.into(), ..Self::default() });
        };
        let mut loss = scan.lost_number();
        let mut is_changed = false;
        if loss.is_none() && !TypeProof::of::<T>().covers(&scan.composition) {
            match catch_unwind(AssertUnwindSafe(|| loads_changed(value, &json))).unwrap_or_else(|_| decode_only()) {
                Ok(differs) => is_changed = differs,
                Err(error) => loss = Some(decoding_loss(error)),
            }
        }
        Ok(Self { bytes: json.into(), loss, is_changed, has_lost_number: scan.non_finite.count > 0, sets: scan.sets })
    }

    /// Like [`Encoded::verified`], and warns if the value of a step loads as another one.
    pub(crate) fn in_step<T: Serialize + DeserializeOwned>(value: &T) -> Result<Self, String> {
        let encoded = Self::verified(value)?;
        if encoded.is_changed {
            changed_values::report_in_step::<T>();
        }
        Ok(encoded)
    }

    /// Returns the bytes, unless they would not load.
    pub(crate) fn lossless(self) -> Result<Bytes, String> {
        self.loss.map_or(Ok(self.bytes), Err)
    }
}

fn decoding_loss(error: serde_json::Error) -> String {
    format!("the value cannot be read back: {}", without_value(&error.to_string()))
}

fn excess_depth(json: &str) -> Option<String> {
    let mut depth = 0;
    let mut is_in_text = false;
    let mut bytes = json.bytes();
    while depth <= DEPTH_MAX {
        match bytes.next()? {
            b'"' => is_in_text = !is_in_text,
            b'\\' => _ = bytes.next(),
            b'[' | b'{' if !is_in_text => depth += 1,
            b']' | b'}' if !is_in_text => depth -= 1,
            _ => {}
        }
    }
    Some(format!("the value cannot be read back: it is nested deeper than {DEPTH_MAX} levels"))
}

fn to_json<T: Serialize>(value: &T) -> Result<String, String> {
    serde_json::to_string(value).map_err(|error| error.to_string())
}

/// Serializes `value` again, or returns `None` if the first pass has consumed it. `recode` is present if `T` can be
/// decoded. In a build that aborts, the scan is empty unless `json` may contain NaN, or a set that a replay compares.
fn scan<T: Serialize>(value: &T, json: &str, recode: Option<Recode>) -> Option<Scan> {
    let is_replaying = polling::is_replaying();
    let second_pass = || {
        if is_replaying {
            let encode_only = || ValueType::EncodeOnly(Scan::structs_of(value));
            polling::encoded(json, recode.map_or_else(encode_only, ValueType::Decodable));
        }
        let may_have_set = is_replaying && json.contains('[');
        if may_serialize_again(json) || may_have_set { Scan::of(value, is_replaying) } else { Scan::default() }
    };
    match catch_unwind(AssertUnwindSafe(second_pass)) {
        // Only the scan shows whether a `null` stands for NaN.
        Err(panic) if json.contains("null") => resume_unwind(panic),
        scanned => scanned.ok(),
    }
}

/// Returns the JSON of `value`.
///
/// # Errors
/// The value does not serialize, contains NaN or an infinity, or is nested too deeply.
pub fn encode<T: Serialize>(value: &T) -> Result<Bytes, String> {
    Encoded::new(value)?.lossless()
}

/// Encodes the result of a handler; `()` is an empty body. NaN and infinities become `null`, which HTTP callers can
/// read.
pub(crate) fn encode_result<T: Serialize + 'static>(handler: &str, value: &T) -> Result<Bytes, String> {
    if TypeId::of::<T>() == TypeId::of::<()>() {
        return Ok(Bytes::new());
    }
    let json = to_json(value)?;
    if panics::can_be_caught() && json.contains("null") {
        warn_of_lost_number(handler, type_name::<T>(), &|| Scan::of(value, false));
    }
    Ok(json.into())
}

fn warn_of_lost_number(handler: &str, result: &str, scan: &dyn Fn() -> Scan) {
    static WARNED: WarnedSubjects = WarnedSubjects::new();
    // A `Serialize` that consumes an iterator may panic in this second pass.
    let is_lost = catch_unwind(AssertUnwindSafe(scan)).is_ok_and(|scan| scan.non_finite.count > 0);
    if is_lost && WARNED.insert([handler, result]) {
        tracing::warn!(handler, result, "a result contains NaN or an infinity, which its caller receives as `null`");
    }
}

/// Returns the value in a body. An empty body is `null`; `()` is read from any body.
pub(crate) fn parse<T: DeserializeOwned + 'static>(bytes: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json_for::<T>(bytes)).map_err(|error| undecoded(&error))
}

fn json_for<T: 'static>(bytes: &[u8]) -> &[u8] {
    if bytes.is_empty() || TypeId::of::<T>() == TypeId::of::<()>() { b"null" } else { bytes }
}

/// Like [`parse`]. A flow also warns of random defaults, and a check before a deploy of the members that `T` ignores.
pub(crate) fn decode<T: DeserializeOwned + 'static>(bytes: &[u8]) -> Result<T, String> {
    let value = parse(bytes)?;
    record_losses(json_for::<T>(bytes), ignored_members::<T>);
    suspects::examine::<T>(bytes);
    Ok(value)
}

/// In a check before a deploy, compares a body that decodes with its encoding by `T`.
pub(crate) fn compare_recoded<T: Serialize + DeserializeOwned + 'static>(bytes: &[u8]) {
    record_losses(json_for::<T>(bytes), |json| recode_losses(json, &recode::<T>));
}

/// Rounds up to milliseconds, so that no timer fires early.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn nested_value_encodes_only_if_it_decodes() {
        let mut value = serde_json::json!("[\"[");
        for _ in 0..DEPTH_MAX + 2 {
            value = serde_json::json!([value]);
            assert_eq!(encode(&value).is_ok(), parse::<serde_json::Value>(value.to_string().as_bytes()).is_ok());
        }
    }

    /// Panics in a second pass.
    #[derive(serde::Deserialize)]
    struct Consumed<T>(std::cell::RefCell<Option<T>>);

    impl<T: Serialize> Serialize for Consumed<T> {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            self.0.take().unwrap().serialize(serializer)
        }
    }

    /// Is empty in a second pass.
    #[derive(serde::Deserialize)]
    struct Drained(std::cell::RefCell<Vec<u8>>);

    impl Serialize for Drained {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.collect_seq(self.0.take())
        }
    }

    #[test]
    fn value_that_consumes_an_iterator_encodes() {
        for encode in [Encoded::new, Encoded::verified] {
            assert_eq!(encode(&Consumed(Some([1, 2]).into())).unwrap().lossless().unwrap(), "[1,2]");
        }
        for encode in [Encoded::new, Encoded::verified] {
            assert_eq!(encode(&Drained(vec![1, 2].into())).unwrap().lossless().unwrap(), "[1,2]");
        }
    }

    #[test]
    fn consumed_value_with_a_loss_is_not_accepted() {
        let deep = (0..=DEPTH_MAX).fold(serde_json::json!(1), |inner, _| serde_json::json!([inner]));
        assert!(Encoded::verified(&Consumed(Some(deep).into())).unwrap().loss.is_some());
        assert!(catch_unwind(|| Encoded::verified(&Consumed(Some(f64::NAN).into()))).is_err());
    }

    #[test]
    fn aborting_build_serializes_no_value_twice() {
        thread_local!(static REPEATS: Cell<u32> = const { Cell::new(0) });

        #[derive(serde::Deserialize)]
        #[serde(from = "String")]
        struct Name(String, Cell<bool>);

        impl From<String> for Name {
            fn from(text: String) -> Self {
                Self(text.trim().to_lowercase().chars().take(4).collect(), Cell::new(false))
            }
        }

        impl Serialize for Name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                REPEATS.set(REPEATS.get() + u32::from(self.1.replace(true)));
                self.0.serialize(serializer)
            }
        }

        panics::ABORTS.set(true);
        for (text, is_changed) in [("ada", false), (" Null", true), ("adams", true)] {
            let name = || Name(text.to_owned(), Cell::new(false));
            assert_eq!(Encoded::verified(&name()).unwrap().is_changed, is_changed);
            encode_result("get", &(name(), ())).unwrap();
        }
        assert_eq!(REPEATS.get(), 0);
    }

    #[test]
    fn aborting_build_finds_what_null_stands_for() {
        panics::ABORTS.set(true);
        assert!(Encoded::verified(&Some(f64::NAN)).unwrap().has_lost_number);
        assert!(Encoded::verified(&[Some(None::<u8>)]).unwrap().is_changed);
    }

    #[test]
    fn encoding_with_a_changing_part_is_accepted() {
        thread_local!(static NONCE: Cell<u32> = const { Cell::new(0) });

        #[derive(serde::Deserialize)]
        struct Salted(u32);

        impl Serialize for Salted {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                NONCE.set(NONCE.get() + 1);
                serializer.serialize_u32(self.0 + NONCE.get())
            }
        }

        for aborts in [true, false] {
            panics::ABORTS.set(aborts);
            assert!(matches!(Encoded::verified(&Salted(1)), Ok(Encoded { loss: None, is_changed: false, .. })));
        }
    }

    #[test]
    fn refusal_quotes_neither_values_nor_keys() {
        let reason = decoding_loss(serde_json::from_str::<u8>(r#""secret""#).unwrap_err());
        assert!(reason.contains("expected u8") && !reason.contains("secret"), "{reason}");
        let reason = encode(&std::collections::BTreeMap::from([("secret", f64::NAN)])).unwrap_err();
        assert!(reason.starts_with("`[…]` is NaN"), "{reason}");
    }

    #[test]
    fn unit_is_an_empty_body() {
        assert_eq!(encode_result("get", &()), Ok(Bytes::new()));
        assert_eq!(encode_result("get", &None::<u8>), Ok(Bytes::from_static(b"null")));
        assert_eq!(decode::<()>(b""), Ok(()));
        assert_eq!(decode::<Option<u8>>(b""), Ok(None));
        assert!(decode::<u8>(b"").is_err());
        assert_eq!(millis(Duration::from_micros(1_001)), 2);
    }
}
