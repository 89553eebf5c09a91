//! Computes the [`RequestDigest`] of a client's request with an idempotency key.
//!
//! Arguments are hashed as canonical JSON: the order of members, white space, escapes and the spelling of numbers do
//! not count. Results store the hashes, so the functions must never change.

use std::iter::once;

use abide_model::command::Invoke;
use abide_model::idempotency::{ArgumentHashes, RequestDigest};
use abide_model::protocol::caller;
use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The deepest nesting that is hashed as JSON. Handlers cannot decode deeper values.
const DEPTH_MAX: usize = 128;

/// Returns the digest of a request to a native handler or of a transaction. `build` identifies this node's code.
pub(super) fn of_native(invoke: &Invoke, build: u64) -> RequestDigest {
    // The parts are in key order and the id covers their targets, so a renamed handler keeps the digest.
    let inputs = once(invoke).chain(&invoke.parts).map(|part| hash_argument(&part.input));
    let hashes = inputs.fold(ArgumentHashes::default(), chain);
    with_privacy(RequestDigest::of_argument(hashes, build), invoke)
}

/// Returns the digest of a request to a deployment. It covers no argument, because Restate's clients may change theirs.
pub(super) fn of_deployed(invoke: &Invoke) -> RequestDigest {
    with_privacy(RequestDigest::default(), invoke)
}

fn with_privacy(digest: RequestDigest, invoke: &Invoke) -> RequestDigest {
    // The results of a handler with `authorize` already stay with their caller.
    if caller::name(&invoke.headers).is_some() && !invoke.needs_authorize { digest.private() } else { digest }
}

fn hash_argument(input: &[u8]) -> ArgumentHashes {
    // Handlers decode an empty body as `null`.
    let json = if input.is_empty() { b"null" } else { input };
    let valid = serde_json::from_slice::<&RawValue>(json).ok();
    let value = valid.and_then(|valid| JsonHasher { rest: valid.get() }.value(0));
    value.map_or_else(|| leaf(HashSeed::Bytes, input), |value| value.hashes)
}

/// Seeds the hash of a value, so that `1` differs from `"1"`.
#[derive(Clone, Copy)]
enum HashSeed {
    Bytes = 1,
    Word = 2,
    Number = 3,
    Text = 4,
    Array = 5,
    Object = 6,
}

struct HashedValue {
    hashes: ArgumentHashes,
    /// Whether it is `null`, `false`, 0, `""`, `[]`, or an object of such values, like the `Default` of most types.
    is_empty: bool,
}

/// Hashes valid JSON in one pass. A `serde_json::Value` would round long numbers, and take many times the memory.
struct JsonHasher<'a> {
    rest: &'a str,
}

impl<'a> JsonHasher<'a> {
    /// Returns `None` for a value that is too deep, or that has a string or an exponent which no handler can decode.
    fn value(&mut self, depth: usize) -> Option<HashedValue> {
        if depth > DEPTH_MAX {
            return None;
        }
        match self.peek()? {
            b'{' => self.object(depth),
            b'[' => self.array(depth),
            b'"' => self.text(),
            _ => {
                let is_end = |byte: u8| byte.is_ascii_whitespace() || matches!(byte, b',' | b']' | b'}');
                let length = self.rest.bytes().position(is_end).unwrap_or(self.rest.len());
                match self.take(length) {
                    word @ ("null" | "false" | "true") => {
                        Some(HashedValue { hashes: leaf(HashSeed::Word, word.as_bytes()), is_empty: word != "true" })
                    }
                    literal => hash_number(literal),
                }
            }
        }
    }

    fn object(&mut self, depth: usize) -> Option<HashedValue> {
        self.take(1);
        let mut sum = ArgumentHashes::default();
        let mut is_empty = true;
        while self.peek()? != b'}' {
            let name = self.text()?;
            let value = self.value(depth + 1)?;
            let member = chain(name.hashes, value.hashes);
            // A sum does not depend on the order of the members.
            sum.whole = sum.whole.wrapping_add(member.whole);
            if !value.is_empty {
                sum.filled = sum.filled.wrapping_add(member.filled);
                is_empty = false;
            }
        }
        self.take(1);
        Some(HashedValue { hashes: chain(leaf(HashSeed::Object, b""), sum), is_empty })
    }

    fn array(&mut self, depth: usize) -> Option<HashedValue> {
        self.take(1);
        let mut array = HashedValue { hashes: leaf(HashSeed::Array, b""), is_empty: true };
        while self.peek()? != b']' {
            let element = self.value(depth + 1)?;
            array = HashedValue { hashes: chain(array.hashes, element.hashes), is_empty: false };
        }
        self.take(1);
        Some(array)
    }

    fn text(&mut self) -> Option<HashedValue> {
        let mut end = 1;
        loop {
            match self.rest.as_bytes().get(end)? {
                b'"' => break,
                b'\\' => end += 2,
                _ => end += 1,
            }
        }
        let quoted = self.take(end + 1);
        let content = &quoted[1..end];
        let hashes = if content.contains('\\') {
            leaf(HashSeed::Text, serde_json::from_str::<String>(quoted).ok()?.as_bytes())
        } else {
            leaf(HashSeed::Text, content.as_bytes())
        };
        Some(HashedValue { hashes, is_empty: content.is_empty() })
    }

    /// Skips white space and separators, and returns the first byte of the next token.
    fn peek(&mut self) -> Option<u8> {
        let skipped = self.rest.bytes().position(|byte| !byte.is_ascii_whitespace() && !matches!(byte, b',' | b':'))?;
        self.take(skipped);
        self.rest.bytes().next()
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }
}

/// Hashes the sign, the significant digits and the magnitude of a number, so that `150`, `150.0` and `1.5e2` are equal.
fn hash_number(literal: &str) -> Option<HashedValue> {
    let (mantissa, exponent) = literal.split_once(['e', 'E']).unwrap_or((literal, "0"));
    let unsigned = mantissa.trim_start_matches('-');
    let (integer, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let joined;
    let digits = if fraction.is_empty() {
        integer
    } else {
        joined = [integer, fraction].concat();
        &joined
    };

    let significant = digits.trim_matches('0');
    if significant.is_empty() {
        return Some(HashedValue { hashes: leaf(HashSeed::Number, b""), is_empty: true });
    }
    let trailing_zeros = digits.len() - digits.trim_end_matches('0').len();
    let shift = i64::try_from(trailing_zeros).ok()? - i64::try_from(fraction.len()).ok()?;
    let magnitude = exponent.parse::<i64>().ok()?.checked_add(shift)?;
    let mut scale = [u8::from(mantissa.starts_with('-')); 9];
    scale[1..].copy_from_slice(&magnitude.to_le_bytes());
    let hashes = chain(leaf(HashSeed::Number, &scale), leaf(HashSeed::Number, significant.as_bytes()));
    Some(HashedValue { hashes, is_empty: false })
}

fn leaf(kind: HashSeed, bytes: &[u8]) -> ArgumentHashes {
    let hash = xxh3_64_with_seed(bytes, kind as u64);
    ArgumentHashes { whole: hash, filled: hash }
}

/// Returns the hashes of `first` followed by `second`.
fn chain(first: ArgumentHashes, second: ArgumentHashes) -> ArgumentHashes {
    let hash = |first: u64, second: u64| {
        let both = (u128::from(first) << 64) | u128::from(second);
        xxh3_64_with_seed(&both.to_le_bytes(), 0)
    };
    ArgumentHashes { whole: hash(first.whole, second.whole), filled: hash(first.filled, second.filled) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(input: &str, build: u64) -> RequestDigest {
        of_native(&Invoke { input: input.to_owned().into(), ..Invoke::default() }, build)
    }

    #[test]
    fn spellings_of_one_value_are_equal_and_all_values_differ() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        let values: &[&[&str]] = &[
            &["", "null", " null\n"],
            &["0", "-0", "0.00", "0e9"],
            &["150", "150.0", "1.5e2", "15E+1", "1500e-1", "0.015e4"],
            &["-150"],
            &["15"],
            &["0.15", "15e-2"],
            &["340282366920938463463374607431768211455"],
            &["340282366920938463463374607431768211454"],
            &[r#""150""#],
            &[r#""ä/😀\"""#, r#""\u00e4\/\ud83d\ude00\u0022""#],
            &[r#""\\""#, r#""\u005C""#],
            &[r#""\ud83d""#],
            &[r#"{"a":1,"b":[true,{}]}"#, "{ \"b\" : [ true , { } ] ,\n\"\\u0061\" : 1.0 }"],
            &[r#"{"a":1,"b":2}"#],
            &[r#"{"a":2,"b":1}"#],
            &[r#"{"a":1}"#],
            &[r#"{"a":1,"b":null}"#],
            &[r#"{"a":1,"b":0}"#],
            &["[1,2]"],
            &["[2,1]"],
            &["[[1],2]"],
            &["[]"],
            &["{}"],
            &["false"],
            &["{not json"],
            &["1e99999999999999999999"],
            &[&deep],
        ];
        let all = || values.iter().enumerate().flat_map(|(value, texts)| texts.iter().map(move |text| (value, text)));
        for (first_value, first) in all() {
            for (second_value, second) in all() {
                let conflicts = digest(first, 1).conflicts_with(digest(second, 1));
                assert_eq!(conflicts, first_value != second_value, "{first:.50} and {second:.50}");
            }
        }
    }

    #[test]
    fn another_build_may_add_only_empty_members() {
        let first = digest(r#"{"lines":[{"item":"tea"}]}"#, 1);
        let added = r#"{"lines":[{"item":"tea","gift":false}],"note":null,"tags":[],"tip":{"cents":0,"to":""}}"#;
        assert!(!first.conflicts_with(digest(added, 2)));
        for other in [r#"{"lines":[{"item":"tea","gift":true}]}"#, r#"{"lines":[{"item":"tea"},{}]}"#, "{}"] {
            assert!(first.conflicts_with(digest(other, 2)), "{other}");
        }
    }

    /// A changed hash would refuse the retries of all stored results.
    #[test]
    fn digest_of_a_known_argument_is_stable() {
        assert_eq!(digest(r#"{"a":[1.5,"x",true],"b":null}"#, 1).0, 0x4DDA_5342_3AD7_0006);
    }

    #[test]
    fn digest_covers_the_later_parts_of_a_transaction() {
        let part = |input: &'static str| Invoke { input: input.into(), ..Invoke::default() };
        let digest = |later| of_native(&Invoke { parts: vec![part(later)], ..part("1") }, 1);
        assert!(digest("2").conflicts_with(digest("3")));
    }
}
