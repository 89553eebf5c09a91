//! A serializer that compares a value with a JSON text. It is several times faster than encoding the value.
//!
//! A match means that `serde_json` would write exactly that text. A difference is no error, because a handwritten
//! `Serialize` may unwrap its results.

use std::fmt::{self, Display};
use std::io::{self, Write};

use serde::Serialize;
use serde::ser::{self, Serializer};
use serde_json::{Error, Result};

/// Returns whether `value` encodes as `json`. Returns `false` for a value that contains a `RawValue`.
#[inline(never)]
pub(crate) fn encodes_as<T: Serialize + ?Sized>(value: &T, json: &[u8]) -> bool {
    let mut matcher = JsonMatcher { rest: json, differs: false, displayed: String::new() };
    matcher.value(value);
    !matcher.differs && matcher.rest.is_empty()
}

struct JsonMatcher<'j> {
    /// The text that is left to match.
    rest: &'j [u8],
    differs: bool,
    /// The buffer for all values that are written through `Display`, such as times.
    displayed: String,
}

// The methods with `inline(always)` receive constants, which turn their loops into a few comparisons.
impl<'j> JsonMatcher<'j> {
    #[inline(always)]
    fn literal(&mut self, text: &[u8]) {
        match self.rest.strip_prefix(text) {
            Some(rest) => self.rest = rest,
            None => self.differs = true,
        }
    }

    #[inline(always)]
    fn string(&mut self, text: &str) {
        match self.rest.split_at_checked(text.len() + 2) {
            Some(([b'"', content @ .., b'"'], rest)) if is_verbatim(text.as_bytes(), content) => self.rest = rest,
            _ => self.encoded(text),
        }
    }

    #[inline(always)]
    fn name(&mut self, name: &str) {
        match self.rest.split_at_checked(name.len() + 3) {
            Some(([b'"', content @ .., b'"', b':'], rest)) if is_verbatim(name.as_bytes(), content) => self.rest = rest,
            _ => {
                self.encoded(name);
                self.literal(b":");
            }
        }
    }

    /// Reads digits until they reach `number`. A further digit differs from the text that must follow.
    #[inline]
    fn unsigned(&mut self, number: impl Into<u64>) {
        let number = number.into();
        if number >= u64::MAX / 10 {
            return self.encoded(&number);
        }
        let mut read = 0_u64;
        let mut rest = self.rest;
        while let [digit @ b'0'..=b'9', later @ ..] = rest {
            read = read.wrapping_mul(10).wrapping_add(u64::from(digit - b'0'));
            rest = later;
            if read >= number || read == 0 {
                break;
            }
        }
        self.differs |= read != number || rest.len() == self.rest.len();
        self.rest = rest;
    }

    /// Leaves the spelling of a value to `serde_json`.
    #[inline(never)]
    fn encoded<T: Serialize + ?Sized>(&mut self, value: &T) {
        if serde_json::to_writer(&mut *self, value).is_err() {
            self.differs = true;
        }
    }

    #[inline]
    fn value<T: Serialize + ?Sized>(&mut self, value: &T) {
        if !self.differs && value.serialize(&mut *self).is_err() {
            self.differs = true;
        }
    }

    #[inline(always)]
    fn open(&mut self, bracket: &[u8]) -> Result<MatchedContainer<'_, 'j>> {
        self.literal(bracket);
        Ok(MatchedContainer { matcher: self, is_empty: true })
    }

    fn open_variant(&mut self, variant: &str) -> &mut Self {
        self.literal(b"{");
        self.name(variant);
        self
    }
}

/// Returns whether `text` needs no escapes and equals `content`, which has the same length.
#[inline(always)]
fn is_verbatim(text: &[u8], content: &[u8]) -> bool {
    if let (Some(last), Some(last_content)) = (text.last_chunk(), content.last_chunk()) {
        for (word, other) in text.as_chunks().0.iter().zip(content.as_chunks().0) {
            if !is_verbatim_word(u64::from_ne_bytes(*word), u64::from_ne_bytes(*other)) {
                return false;
            }
        }
        return is_verbatim_word(u64::from_ne_bytes(*last), u64::from_ne_bytes(*last_content));
    }
    text.is_empty() || is_verbatim_word(short_word(text), short_word(content))
}

/// Returns a word that has each of 1 to 7 bytes at least once, and no others.
#[inline(always)]
fn short_word(bytes: &[u8]) -> u64 {
    let join = |first, last| u64::from(u32::from_ne_bytes(first)) << 32 | u64::from(u32::from_ne_bytes(last));
    match (bytes.first_chunk(), bytes.last_chunk()) {
        (Some(first), Some(last)) => join(*first, *last),
        _ => join([bytes[0]; 4], [bytes[0], bytes[0], bytes[bytes.len() / 2], bytes[bytes.len() - 1]]),
    }
}

#[inline(always)]
fn is_verbatim_word(word: u64, content: u64) -> bool {
    let repeated = |byte: u8| u64::from_ne_bytes([byte; 8]);
    // The subtraction sets a high bit that was clear only if some byte is below the bound.
    let below = |word: u64, bound: u8| word.wrapping_sub(repeated(bound)) & !word & repeated(0x80);
    let escaped = below(word, b' ') | below(word ^ repeated(b'"'), 1) | below(word ^ repeated(b'\\'), 1);
    word == content && escaped == 0
}

impl Write for JsonMatcher<'_> {
    #[inline]
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.literal(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

macro_rules! leaves {
    ($($method:ident($type:ty))* => |$matcher:ident, $value:ident| $compare:expr) => {$(
        #[inline]
        fn $method(self, $value: $type) -> Result<()> {
            let $matcher = self;
            $compare;
            Ok(())
        }
    )*};
}

impl<'a, 'j> Serializer for &'a mut JsonMatcher<'j> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = MatchedContainer<'a, 'j>;
    type SerializeTuple = MatchedContainer<'a, 'j>;
    type SerializeTupleStruct = MatchedContainer<'a, 'j>;
    type SerializeTupleVariant = MatchedContainer<'a, 'j>;
    type SerializeMap = MatchedContainer<'a, 'j>;
    type SerializeStruct = MatchedContainer<'a, 'j>;
    type SerializeStructVariant = MatchedContainer<'a, 'j>;

    leaves! {
        serialize_bool(bool) serialize_char(char) serialize_bytes(&[u8]) serialize_f32(f32) serialize_f64(f64)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128) serialize_u128(u128)
        => |matcher, value| matcher.encoded(&value)
    }
    leaves! {
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        => |matcher, number| matcher.unsigned(number)
    }
    leaves! { serialize_str(&str) => |matcher, text| matcher.string(text) }
    leaves! { serialize_unit_struct(&'static str) => |matcher, _name| matcher.literal(b"null") }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<()> {
        let mut text = std::mem::take(&mut self.displayed);
        text.clear();
        self.differs |= fmt::Write::write_fmt(&mut text, format_args!("{value}")).is_err();
        self.string(&text);
        self.displayed = text;
        Ok(())
    }

    fn serialize_unit(self) -> Result<()> {
        self.serialize_unit_struct("")
    }

    fn serialize_none(self) -> Result<()> {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<()> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, _: &str, _: u32, variant: &str, value: &T) -> Result<()> {
        self.open_variant(variant).value(value);
        self.literal(b"}");
        Ok(())
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self::SerializeSeq> {
        self.open(b"[")
    }

    fn serialize_tuple(self, _: usize) -> Result<Self::SerializeSeq> {
        self.open(b"[")
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self::SerializeSeq> {
        self.open(b"[")
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, variant: &str, _: usize) -> Result<Self::SerializeSeq> {
        self.open_variant(variant).open(b"[")
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self::SerializeMap> {
        self.open(b"{")
    }

    #[inline(always)]
    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Self::SerializeMap> {
        // `serde_json` gives such names to its raw values and numbers, which it does not write as structs.
        if name.starts_with('$') {
            self.differs = true;
        }
        self.open(b"{")
    }

    fn serialize_struct_variant(self, _: &str, _: u32, variant: &str, _: usize) -> Result<Self::SerializeMap> {
        self.open_variant(variant).open(b"{")
    }
}

struct MatchedContainer<'a, 'j> {
    matcher: &'a mut JsonMatcher<'j>,
    is_empty: bool,
}

impl MatchedContainer<'_, '_> {
    #[inline(always)]
    fn separate(&mut self) {
        if !std::mem::take(&mut self.is_empty) {
            self.matcher.literal(b",");
        }
    }
}

macro_rules! members {
    ($($kind:ident $method:ident($($name:ident)?) $end:literal)*) => {$(
        impl ser::$kind for MatchedContainer<'_, '_> {
            type Ok = ();
            type Error = Error;

            #[inline(always)]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<()> {
                self.separate();
                $(self.matcher.name($name);)?
                self.matcher.value(value);
                Ok(())
            }

            #[inline]
            fn end(self) -> Result<()> {
                self.matcher.literal($end);
                Ok(())
            }
        }
    )*};
}

members! {
    SerializeSeq serialize_element() b"]"
    SerializeTuple serialize_element() b"]"
    SerializeTupleStruct serialize_field() b"]"
    SerializeTupleVariant serialize_field() b"]}"
    SerializeStruct serialize_field(name) b"}"
    SerializeStructVariant serialize_field(name) b"}}"
}

/// Makes `serde_json` write the first key of a map without the brace. It alone knows which keys it quotes or refuses.
struct BareKey;

impl serde_json::ser::Formatter for BareKey {
    fn begin_object<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        Ok(())
    }
}

impl ser::SerializeMap for MatchedContainer<'_, '_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.separate();
        if self.matcher.differs {
            return Ok(());
        }
        serde_json::Serializer::with_formatter(&mut *self.matcher, BareKey).serialize_map(None)?.serialize_key(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.matcher.literal(b":");
        self.matcher.value(value);
        Ok(())
    }

    fn end(self) -> Result<()> {
        self.matcher.literal(b"}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;
    use serde_json::value::RawValue;

    use super::*;

    fn assert_matches_only_its_json(value: &impl Serialize) {
        let json = serde_json::to_vec(value).unwrap();
        assert!(encodes_as(value, &json), "{}", json.escape_ascii());
        for place in 0..json.len() {
            let (before, byte, after) = (&json[..place], json[place], &json[place + 1..]);
            for replacement in [&[][..], &[byte ^ 1], &[byte, b'0'], &[b'0', byte], &[b' ', byte]] {
                let other = [before, replacement, after].concat();
                assert!(!encodes_as(value, &other), "{}", other.escape_ascii());
            }
            assert!(!encodes_as(value, before));
        }
    }

    #[test]
    fn every_kind_of_value_matches_only_its_json() {
        #[derive(Serialize)]
        enum Form {
            Unit,
            Newtype(Option<char>),
            Tuple(i8, f32),
            Struct { r#type: (), is_set: bool },
        }
        #[derive(Serialize)]
        struct Pair(u128, std::ffi::CString);
        #[derive(Serialize)]
        struct Odd {
            #[serde(rename = "a\"b")]
            pair: Pair,
        }
        let forms = [Form::Unit, Form::Newtype(None), Form::Newtype(Some('\n')), Form::Tuple(-1, 0.1)];
        assert_matches_only_its_json(&(forms, Form::Struct { r#type: (), is_set: true }));
        assert_matches_only_its_json(&Odd { pair: Pair(u128::MAX, c"ab".into()) });
        assert_matches_only_its_json(
            &json!({ "a": [0, 9, 10, u64::MAX / 10 - 1, u64::MAX, -0.0, 1e300], "": {}, "\\": [[]] }),
        );
        assert_matches_only_its_json(&BTreeMap::from([(-1, std::net::Ipv4Addr::LOCALHOST), (2, 0.into())]));
        assert_matches_only_its_json(&[format_args!("a\"{}", u64::MAX), format_args!("{}", 'b')]);
    }

    #[test]
    fn text_matches_only_with_its_escapes() {
        for letter in ('\0'..='\u{7f}').chain(['é', '😀']) {
            for (before, after) in (0..18).flat_map(|before| [(before, 0), (before, 9)]) {
                let text = format!("{}{letter}{}", "a".repeat(before), "a".repeat(after));
                let json = serde_json::to_string(&text).unwrap();
                let unescaped = format!("\"{text}\"");
                assert!(encodes_as(&text, json.as_bytes()));
                assert_eq!(encodes_as(&text, unescaped.as_bytes()), unescaped == json, "{json}");
            }
        }
        (0..26).for_each(|len| assert_matches_only_its_json(&"x".repeat(len)));
    }

    #[test]
    fn raw_value_or_refused_key_never_matches() {
        let raw = RawValue::from_string("1".to_owned()).unwrap();
        assert!(!encodes_as(&raw, br#"{"$serde_json::private::RawValue":"1"}"#));
        assert!(!encodes_as(&BTreeMap::from([([1], 2)]), b"{[1]:2}"));
    }
}
