//! A serializer that writes nothing, and finds the parts of a value that its JSON does not show.

use std::any::type_name;

use serde::Serialize;
use serde::ser::{self, Serializer};
use serde_json::{Error, Result};

use super::composition::{Composition, digest};
use super::conversions::{ConversionSearch, search_conversions};
use super::difference::Structs;
use super::marks::NullMarks;
use super::{ComparedParts, ErasedValue, RAW_VALUE, Sets};

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct NonFiniteCounts {
    nan: usize,
    positive_infinity: usize,
    negative_infinity: usize,
}

impl NonFiniteCounts {
    fn add(&mut self, value: f64) {
        match value {
            f64::INFINITY => self.positive_infinity += 1,
            f64::NEG_INFINITY => self.negative_infinity += 1,
            _ => self.nan += 1,
        }
    }

    pub(crate) fn has_infinity(self) -> bool {
        self.positive_infinity + self.negative_infinity > 0
    }
}

/// The occurrences of one kind of value.
#[derive(Default)]
pub(crate) struct Occurrences {
    pub(crate) count: usize,
    /// Path of the first one, such as `.items[2].price`.
    path: String,
}

impl Occurrences {
    fn subject(&self) -> String {
        match self.path.trim_start_matches('.') {
            "" => "the value".to_owned(),
            path => format!("`{path}`"),
        }
    }
}

/// The findings in one value.
#[derive(Default)]
pub(crate) struct Scan {
    pub(crate) composition: Composition,
    /// NaN and infinities, which `serde_json` writes as `null`.
    pub(crate) non_finite: Occurrences,
    pub(crate) non_finite_kinds: NonFiniteCounts,
    /// The number of `Some(None)` and other `Some` values that are written as `null`.
    pub(crate) null_somes: usize,
    pub(crate) marks: NullMarks,
    /// Whether the next string is the text of a `RawValue`.
    is_raw: bool,
    /// Present after [`Scan::for_comparison`].
    pub(crate) compared: Option<Box<ComparedParts>>,
    /// The hash sets, if requested.
    pub(crate) sets: Option<Sets>,
    /// The structs, if requested.
    structs: Option<Structs>,
    conversions: ConversionSearch,
}

impl Scan {
    /// Scans a value that has been encoded.
    pub(crate) fn of(value: &dyn ErasedValue, with_sets: bool) -> Self {
        let mut scan = Self { sets: with_sets.then(Sets::default), ..Self::default() };
        scan.read(value);
        scan
    }

    /// Scans a value for the comparison with its copy. `untagged_types` names the untagged enums in its type.
    pub(crate) fn for_comparison(value: &dyn ErasedValue, untagged_types: &[&'static str]) -> Self {
        let compared = Some(Box::new(ComparedParts::new(untagged_types)));
        let mut scan = Self { sets: Some(Sets::default()), compared, ..Self::default() };
        scan.read(value);
        scan.begin_part("");
        scan
    }

    #[inline]
    fn read(&mut self, value: &dyn ErasedValue) {
        let with_sets = self.sets.is_some();
        let mut serialize = |conversions| {
            self.conversions = conversions;
            let has_failed = !value.feed(self);
            self.composition.is_irregular |= has_failed || self.conversions.is_found() || self.null_somes > 0;
        };
        if with_sets {
            search_conversions(&mut serialize);
        } else {
            serialize(ConversionSearch::default());
        }
    }

    /// Like [`Scan::enter`], for a value that is not just the content of a `Some` or a newtype.
    #[inline]
    pub(super) fn enter_part<T: ?Sized>(&mut self) -> &mut Self {
        if self.sets.is_some() {
            self.conversions.expect_type(type_name::<T>());
            self.begin_part(type_name::<T>());
        }
        self
    }

    #[cold]
    fn begin_part(&mut self, rust_type: &str) {
        if let Some(compared) = &mut self.compared {
            compared.begin_part(rust_type, self.composition.digest);
        }
    }

    #[cold]
    fn add_null_some(&mut self, content: &str) {
        self.null_somes += 1;
        self.marks.add_some();
        if let Some(compared) = &mut self.compared {
            compared.add_null_some(content);
        }
    }

    /// Looks for conversions, which may change some values. Only a scan with sets pays for that.
    #[inline]
    fn enter<T: ?Sized>(&mut self) -> &mut Self {
        if self.sets.is_some() {
            self.conversions.expect_type(type_name::<T>());
        }
        self
    }

    /// Returns the structs in `value`.
    pub(crate) fn structs_of(value: &dyn ErasedValue) -> Structs {
        let mut scan = Self { structs: Some(Structs::default()), ..Self::default() };
        if value.feed(&mut scan) { scan.structs.unwrap_or_default() } else { Structs::default() }
    }

    #[inline]
    fn container(&mut self, is_struct: bool) -> Container<'_> {
        let members = (is_struct && self.structs.is_some()).then(Box::default);
        Container { scan: self, index: 0, members, is_named: false, is_variant: false }
    }

    #[inline]
    fn named_container(&mut self, is_struct: bool, is_named: bool) -> Container<'_> {
        let is_variant = is_named && self.compared.as_ref().is_some_and(|compared| compared.is_at_untagged());
        Container { is_named, is_variant, ..self.container(is_struct) }
    }

    #[cold]
    fn add_struct(&mut self, members: StructMembers) {
        if let Some(structs) = &mut self.structs {
            structs.insert(members.written, members.skipped);
        }
    }

    /// Describes the first number that JSON cannot hold.
    pub(crate) fn lost_number(&self) -> Option<String> {
        let found = &self.non_finite;
        (found.count > 0).then(|| format!("{} is NaN or infinite, which JSON cannot store", found.subject()))
    }

    /// Scans a nested value. Paths are built on the way back, so values without findings allocate nothing.
    #[inline]
    fn nested<T: Serialize + ?Sized>(&mut self, value: &T, segment: impl Fn() -> String) -> Result<()> {
        self.enter_part::<T>();
        let before = self.non_finite.count;
        value.serialize(&mut *self)?;
        if before != self.non_finite.count && before == 0 {
            self.extend_path(&segment);
        }
        Ok(())
    }

    #[cold]
    fn extend_path(&mut self, segment: &dyn Fn() -> String) {
        self.non_finite.path.insert_str(0, &segment());
    }
}

/// Returns whether `T` is a hash set of any crate. Serde has no notion of sets, so only the type's name shows it.
fn is_hash_set<T>() -> bool {
    type_name::<T>().split('<').next().is_some_and(|name| name.ends_with("HashSet"))
}

macro_rules! leaves {
    ($is_null:literal: $($method:ident($($type:ty),*))*) => {$(
        #[inline]
        fn $method(self, $(_: $type),*) -> Result<bool> {
            self.composition.add(const { digest(stringify!($method)) });
            self.marks.nulls += usize::from($is_null);
            Ok($is_null)
        }
    )*};
}

macro_rules! containers {
    ($is_struct:literal: $named:ident $of_type:ident, $variant:ident $of_variant:ident) => {
        type $named = Container<'a>;
        type $variant = Container<'a>;

        #[inline]
        fn $of_type(self, name: &'static str, len: usize) -> Result<Container<'a>> {
            let is_named = self.conversions.receive_name(name);
            if name == RAW_VALUE {
                self.is_raw = true;
            }
            match $is_struct {
                true => self.composition.add(digest(name)),
                false => self.composition.add_variant(name, 0, len),
            }
            Ok(self.named_container($is_struct, is_named))
        }

        fn $of_variant(self, name: &'static str, index: u32, _: &'static str, len: usize) -> Result<Container<'a>> {
            let is_named = self.conversions.receive_name(name);
            self.composition.add_variant(name, index, len);
            Ok(self.named_container($is_struct, is_named))
        }
    };
}

impl<'a> Serializer for &'a mut Scan {
    /// Whether the value stands for `null`.
    type Ok = bool;
    type Error = Error;

    leaves! {
        false: serialize_bool(bool) serialize_char(char) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
    }

    leaves! { true: serialize_none() serialize_unit() serialize_unit_struct(&'static str) }

    containers!(false: SerializeTupleStruct serialize_tuple_struct, SerializeTupleVariant serialize_tuple_variant);
    containers!(true: SerializeStruct serialize_struct, SerializeStructVariant serialize_struct_variant);

    type SerializeSeq = Container<'a>;
    type SerializeTuple = Container<'a>;
    type SerializeMap = Container<'a>;

    #[inline]
    fn serialize_str(self, text: &str) -> Result<bool> {
        if self.is_raw {
            self.is_raw = false;
            self.marks.add_raw(text);
        }
        self.composition.add(const { digest("serialize_str") });
        Ok(false)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Container<'a>> {
        Ok(self.container(false))
    }

    fn serialize_tuple(self, _: usize) -> Result<Container<'a>> {
        Ok(self.container(false))
    }

    fn serialize_unit_variant(self, name: &'static str, index: u32, _: &'static str) -> Result<bool> {
        self.conversions.receive_name(name);
        self.composition.add_variant(name, index, 0);
        Ok(false)
    }

    /// A struct with `#[serde(flatten)]` is written as a map of unknown length.
    fn serialize_map(self, len: Option<usize>) -> Result<Container<'a>> {
        Ok(self.container(len.is_none()))
    }

    fn serialize_f32(self, value: f32) -> Result<bool> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result<bool> {
        if !value.is_finite() {
            self.non_finite.count += 1;
            self.non_finite_kinds.add(value);
            self.marks.add_number(value);
        }
        Ok(false)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<bool> {
        self.composition.add(const { digest("Some") });
        let is_null = value.serialize(self.enter::<T>())?;
        if is_null {
            self.add_null_some(type_name::<T>());
        }
        Ok(is_null)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Result<bool> {
        if self.conversions.receive_name(name) {
            self.conversions.receive_member(value);
        }
        self.composition.add(digest(name));
        value.serialize(self.enter::<T>())
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<bool> {
        if self.conversions.receive_name(name) {
            self.conversions.receive_member(value);
        }
        self.composition.add_variant(name, index, 0);
        self.nested(value, || format!(".{variant}")).map(|()| false)
    }

    fn collect_str<T: std::fmt::Display + ?Sized>(self, _: &T) -> Result<bool> {
        self.serialize_str("")
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<bool> {
        let mut members = (self.sets.is_some() && is_hash_set::<I>()).then(Vec::new);
        for (index, item) in items.into_iter().enumerate() {
            self.nested(&item, || format!("[{index}]"))?;
            if let Some(members) = &mut members {
                members.push(item);
            }
        }
        if let (Some(sets), Some(members)) = (&mut self.sets, members) {
            sets.insert(&serde_json::to_string(&members)?);
        }
        Ok(false)
    }
}

/// A sequence, map or struct that is being scanned.
pub(crate) struct Container<'a> {
    scan: &'a mut Scan,
    index: usize,
    /// Present for a struct, if the scan collects them.
    members: Option<Box<StructMembers>>,
    /// See [`ConversionSearch::receive_name`].
    is_named: bool,
    /// Whether it is the content of an untagged enum in a comparison.
    is_variant: bool,
}

#[derive(Default)]
struct StructMembers {
    written: Vec<String>,
    skipped: Vec<&'static str>,
}

impl Container<'_> {
    #[inline]
    fn finish(self) -> Result<bool> {
        if let Some(members) = self.members {
            self.scan.add_struct(*members);
        }
        Ok(false)
    }

    fn skip(&mut self, name: &'static str) -> Result<()> {
        self.scan.composition.is_irregular = true;
        self.note_variant_member(name);
        if let Some(compared) = &mut self.scan.compared {
            compared.omitted.push(name);
        }
        if let Some(members) = &mut self.members {
            members.skipped.push(name);
        }
        Ok(())
    }

    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        if self.is_named {
            self.scan.conversions.receive_member(value);
        }
        self.index += 1;
        self.scan.nested(value, || format!("[{}]", self.index - 1))
    }

    #[inline(never)]
    fn note_variant_member(&mut self, name: &str) {
        if let Some(compared) = self.scan.compared.as_mut().filter(|_| self.is_variant) {
            compared.add_variant_member(name);
        }
    }

    #[cold]
    fn note_member(&mut self, name: &str) {
        self.members.iter_mut().for_each(|members| members.written.push(name.to_owned()));
    }

    #[inline]
    fn field<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Result<()> {
        if self.members.is_some() {
            self.note_member(name);
        }
        if self.is_named {
            self.scan.conversions.receive_member(value);
            self.note_variant_member(name);
        }
        self.scan.nested(value, || format!(".{name}"))
    }
}

macro_rules! members {
    ($($kind:ident $method:ident => $target:ident($($name:ident)?))*) => {$(
        impl ser::$kind for Container<'_> {
            type Ok = bool;
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<()> {
                self.$target($($name,)? value)
            }

            $(fn skip_field(&mut self, $name: &'static str) -> Result<()> {
                self.skip($name)
            })?

            #[inline]
            fn end(self) -> Result<bool> {
                self.finish()
            }
        }
    )*};
}

members! {
    SerializeSeq serialize_element => element()
    SerializeTuple serialize_element => element()
    SerializeTupleStruct serialize_field => element()
    SerializeTupleVariant serialize_field => element()
    SerializeStruct serialize_field => field(name)
    SerializeStructVariant serialize_field => field(name)
}

impl ser::SerializeMap for Container<'_> {
    type Ok = bool;
    type Error = Error;

    /// `serde_json` itself refuses keys that it cannot write.
    fn serialize_key<T: Serialize + ?Sized>(&mut self, _: &T) -> Result<()> {
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.element(value)
    }

    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(&mut self, key: &K, value: &V) -> Result<()> {
        if let Some(members) = &mut self.members
            && let Ok(serde_json::Value::String(name)) = serde_json::to_value(key)
        {
            members.written.push(name);
        }
        key.serialize(self.scan.enter_part::<K>())?;
        // The role `view` reads the path, so only a check before a deploy quotes the key.
        let quoted = || crate::redact::quotes_values().then(|| serde_json::to_string(key).unwrap_or_default());
        self.scan.nested(value, || format!("[{}]", quoted().as_deref().unwrap_or("…")))
    }

    fn end(self) -> Result<bool> {
        self.finish()
    }
}
