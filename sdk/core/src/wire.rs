//! Encodes arguments and results as JSON. `()` is an empty body.

use std::any::{TypeId, type_name};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::changed_values::{AsDebug, ValuePair, buffered_parts, other_variant_reason};
use crate::decoding::{record_losses, undecoded};
use crate::json::losses::recode_losses;
use crate::json::marked::{self, Author};
use crate::json::marks::Mark;
use crate::json::{
    ErasedValue, Recode, Scan, Sets, ValueType, ignored_members, may_serialize_again, read_back, recode,
};
use crate::proof::TypeProof;
use crate::random_defaults::suspects;
use crate::redact::without_value;
use crate::shape::{Shape, shape_of};
use crate::{panics, polling};

/// Most levels of lists and objects that `serde_json` decodes.
const DEPTH_MAX: usize = 127;

/// The JSON of a value.
#[derive(Default)]
pub(crate) struct Encoded {
    pub(crate) bytes: Bytes,
    /// The reason why `bytes` would not load, or would load with another meaning.
    pub(crate) loss: Option<String>,
    /// Whether `bytes` load with any difference if their marks are ignored. Journals number their refusals by it.
    pub(crate) is_changed: bool,
    /// Whether `is_changed` does not show the `loss`.
    pub(crate) has_hidden_loss: bool,
    /// Whether the value contains NaN or an infinity.
    pub(crate) has_lost_number: bool,
    /// The hash sets in the value; collected during replay only.
    pub(crate) sets: Option<Sets>,
}

/// The uses of one type's `Deserialize`.
struct Decoder {
    recode: Recode,
    proof: fn() -> Rc<TypeProof>,
    error: fn(&str) -> Option<serde_json::Error>,
}

/// [`Encoded::compare`] for one value.
type Comparison<'a> = &'a dyn Fn(&mut Encoded, &str, &Scan) -> serde_json::Result<Option<String>>;

impl Encoded {
    /// Encodes `value` and checks its numbers and its depth.
    pub(crate) fn new<T: Serialize>(value: &T) -> Result<Self, String> {
        Self::of(value)
    }

    fn of(value: &dyn ErasedValue) -> Result<Self, String> {
        let json = to_json(value)?;
        let needs_scan = polling::is_replaying() || json.contains("null");
        let scan = if needs_scan { scan(value, &json, None).unwrap_or_default() } else { Scan::default() };
        let loss = scan.lost_number().or_else(|| excess_depth(&json));
        let has_lost_number = scan.non_finite.count > 0;
        let json = if scan.null_somes > 0 { with_marks(value, &json, &scan, false).unwrap_or(json) } else { json };
        Ok(Self { bytes: json.into(), loss, has_lost_number, sets: scan.sets, ..Self::default() })
    }

    /// Like [`Encoded::new`], and checks that the bytes load with the same meaning.
    pub(crate) fn verified<T: Serialize + DeserializeOwned>(value: &T) -> Result<Self, String> {
        Self::verified_with(value, None)
    }

    /// Like [`Encoded::verified`]. `as_debug` shows more variants of untagged enums.
    pub(crate) fn verified_with<T: Serialize + DeserializeOwned>(
        value: &T,
        as_debug: AsDebug<T>,
    ) -> Result<Self, String> {
        let decoder = Decoder { recode: recode::<T>, proof: TypeProof::of::<T>, error: decoding_error::<T> };
        Self::verify(value, &decoder, &|encoded, json, scan| encoded.compare(value, json, scan, as_debug))
    }

    fn verify(value: &dyn ErasedValue, decoder: &Decoder, compare: Comparison<'_>) -> Result<Self, String> {
        let json = to_json(value)?;
        // A `Serialize` that consumes its value may panic in a second pass, which leaves nothing to compare.
        let decode_only = || (decoder.error)(&json).map(decoding_loss);
        let Some(scan) = scan(value, &json, Some(decoder.recode)) else {
            return Ok(Self { loss: decode_only(), bytes: json.into(), ..Self::default() });
        };
        let mut encoded =
            Self { loss: scan.lost_number(), has_lost_number: scan.non_finite.count > 0, ..Self::default() };
        let mut marked = None;
        if encoded.loss.is_none() && !(decoder.proof)().covers(&scan.composition) {
            match catch_unwind(AssertUnwindSafe(|| compare(&mut encoded, &json, &scan))) {
                Ok(Ok(with_marks)) => marked = with_marks,
                Ok(Err(error)) => encoded.loss = Some(decoding_loss(error)),
                Err(_) => encoded.loss = decode_only(),
            }
        }
        Ok(Self { bytes: marked.unwrap_or(json).into(), sets: scan.sets, ..encoded })
    }

    /// Compares `value` with its copy. Returns `json` with marks if the type needs them.
    fn compare<T: Serialize + DeserializeOwned>(
        &mut self,
        value: &T,
        json: &str,
        scan: &Scan,
        as_debug: AsDebug<T>,
    ) -> serde_json::Result<Option<String>> {
        let (mut copy, is_changed) = read_back(value, json)?;
        self.is_changed = is_changed;
        let marked = with_needed_marks(value, &copy, json, scan);
        if let Some(marked) = &marked {
            copy = marked::from_slice(marked.as_bytes(), Author::Any)?;
        }
        if is_changed || as_debug.is_some() {
            self.note_change(&ValuePair::new([value, &copy], as_debug));
        }
        Ok(marked)
    }

    fn note_change(&mut self, values: &ValuePair<'_>) {
        self.loss = values.change(self.is_changed);
        self.has_hidden_loss = self.loss.is_some() && !self.is_changed;
    }

    /// Returns the bytes, unless they would not load.
    pub(crate) fn lossless(self) -> Result<Bytes, String> {
        self.loss.map_or(Ok(self.bytes), Err)
    }
}

fn decoding_error<T: DeserializeOwned>(json: &str) -> Option<serde_json::Error> {
    serde_json::from_slice::<T>(json.as_bytes()).err()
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

fn to_json(value: &dyn ErasedValue) -> Result<String, String> {
    value.json().map_err(|error| error.to_string())
}

#[cold]
fn with_marks(value: &dyn ErasedValue, json: &str, scan: &Scan, with_numbers: bool) -> Option<String> {
    scan.marks.apply(json, with_numbers, &|| value.json().ok())
}

/// Returns `json` with marks if `copy`, which has loaded without them, lacks a `Some` of `value`.
fn with_needed_marks(value: &dyn ErasedValue, copy: &dyn ErasedValue, json: &str, scan: &Scan) -> Option<String> {
    let needs_marks = scan.null_somes > 0 && Scan::of(copy, false).null_somes < scan.null_somes;
    needs_marks.then(|| with_marks(value, json, scan, false))?
}

/// Serializes `value` again, or returns `None` if the first pass has consumed it. `recode` is present if `T` can be
/// decoded. In a build that aborts, the scan is empty unless `json` may contain NaN, or a set that a replay compares.
fn scan(value: &dyn ErasedValue, json: &str, recode: Option<Recode>) -> Option<Scan> {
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

/// Returns the reason why `json` cannot be an argument in a batch or a transaction, which drop the mark of a whole one.
pub(crate) fn loss_as_item(json: &[u8]) -> Option<String> {
    let reason = "it is a `Some` around a `null`, which would arrive as `None`; make it a member of a struct";
    Mark::trailing(json).map(|_| reason.to_owned())
}

/// The check of a result whose type a Rust caller can decode.
pub struct ResultCheck<T> {
    pub(crate) as_debug: AsDebug<T>,
    pub(crate) is_other_variant: fn(&T, &str, AsDebug<T>) -> bool,
}

/// Encodes the result of a handler; `()` is an empty body.
///
/// No result is refused for its meaning, because an HTTP client may read it well. Marks give a Rust caller NaN and
/// infinities, and keep it from decoding another variant.
pub(crate) fn encode_result<T: Serialize + 'static>(value: &T, check: Option<ResultCheck<T>>) -> Result<Bytes, String> {
    if TypeId::of::<T>() == TypeId::of::<()>() {
        return Ok(Bytes::new());
    }
    let mut json = marked_result(value)?;
    if let Some(check) = check
        && !is_simple::<T>()
        && (check.is_other_variant)(value, &json, check.as_debug)
    {
        mark_other_variant(&mut json);
    }
    Ok(json.into())
}

fn marked_result(value: &dyn ErasedValue) -> Result<String, String> {
    let json = to_json(value)?;
    if !panics::can_be_caught() || !json.contains("null") {
        return Ok(json);
    }
    // A `Serialize` that consumes an iterator may panic in this second pass.
    let marked = catch_unwind(AssertUnwindSafe(|| {
        let scan = Scan::of(value, false);
        (scan.null_somes + scan.non_finite.count > 0).then(|| with_marks(value, &json, &scan, true))?
    }));
    Ok(marked.ok().flatten().unwrap_or(json))
}

#[cold]
fn mark_other_variant(json: &mut String) {
    *json = json.trim_ascii_end().to_owned() + &Mark::OtherVariant.text();
}

/// Lets the compiler remove the search for untagged enums from numbers and strings.
#[inline]
fn is_simple<T>() -> bool {
    type_name::<T>().len() <= "usize".len() || type_name::<T>() == type_name::<String>()
}

/// Returns the reason why `key` would stand for another key of a map.
#[inline]
pub(crate) fn loss_as_key<K: Serialize + DeserializeOwned>(key: &K) -> Option<String> {
    let is_untagged = !is_simple::<K>() && has_untagged_enum(shape_of::<K>);
    let is_other = is_untagged && to_json(key).is_ok_and(|json| is_other_variant(key, &json, None));
    is_other.then(|| format!("in its key, {}", other_variant_reason()))
}

/// Returns whether `json`, the encoding of `value`, loads as another variant of an untagged enum.
pub(crate) fn is_other_variant<T: Serialize + DeserializeOwned>(value: &T, json: &str, as_debug: AsDebug<T>) -> bool {
    let compare = || match marked::from_slice(json.as_bytes(), Author::Handler) {
        Ok(copy) => ValuePair::new([value, &copy], as_debug).other_variant(),
        Err(_) => None,
    };
    has_untagged_enum(shape_of::<T>) && finds_change(&compare)
}

fn has_untagged_enum(trace: fn() -> Shape) -> bool {
    !buffered_parts(trace).untagged_types.is_empty()
}

fn finds_change(compare: &dyn Fn() -> Option<String>) -> bool {
    catch_unwind(AssertUnwindSafe(|| polling::outside(compare))).is_ok_and(|change| change.is_some())
}

/// Returns the value in a body. An empty body is `null`; `()` is read from any body.
pub(crate) fn parse<T: DeserializeOwned + 'static>(bytes: &[u8]) -> Result<T, String> {
    parse_from(Author::Any, bytes)
}

fn parse_from<T: DeserializeOwned + 'static>(author: Author, bytes: &[u8]) -> Result<T, String> {
    match marked::from_slice(json_for::<T>(bytes), author) {
        Ok(value) => Ok(value),
        Err(error) => Err(undecoded(&error)),
    }
}

fn json_for<T: 'static>(bytes: &[u8]) -> &[u8] {
    if bytes.is_empty() || TypeId::of::<T>() == TypeId::of::<()>() { b"null" } else { bytes }
}

/// Like [`parse`]. A flow also warns of random defaults, and a check before a deploy of the members that `T` ignores.
pub(crate) fn decode<T: DeserializeOwned + 'static>(bytes: &[u8]) -> Result<T, String> {
    decode_from(Author::Any, bytes)
}

/// Like [`decode`], for the result of a handler.
pub(crate) fn decode_result<T: DeserializeOwned + 'static>(bytes: &[u8]) -> Result<T, String> {
    decode_from(Author::Handler, bytes)
}

pub(crate) fn decode_from<T: DeserializeOwned + 'static>(author: Author, bytes: &[u8]) -> Result<T, String> {
    if bytes.ends_with(b"\t") && is_marked_as_other_variant(bytes, shape_of::<T>) {
        return Err(other_variant_reason());
    }
    let value = parse_from(author, bytes)?;
    record_losses(json_for::<T>(bytes), ignored_members::<T>);
    suspects::examine::<T>(bytes);
    Ok(value)
}

/// A caller with another type, such as `serde_json::Value`, reads the JSON as an HTTP client does.
fn is_marked_as_other_variant(bytes: &[u8], trace: fn() -> Shape) -> bool {
    Mark::trailing(bytes) == Some(Mark::OtherVariant) && has_untagged_enum(trace)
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
            encode_result(&(name(), ()), None).unwrap();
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
        assert_eq!(encode_result(&(), None), Ok(Bytes::new()));
        assert_eq!(encode_result(&None::<u8>, None), Ok(Bytes::from_static(b"null")));
        assert_eq!(decode::<()>(b""), Ok(()));
        assert_eq!(decode::<Option<u8>>(b""), Ok(None));
        assert!(decode::<u8>(b"").is_err());
        assert_eq!(millis(Duration::from_micros(1_001)), 2);
    }
}
