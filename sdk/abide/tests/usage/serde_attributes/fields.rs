//! Structs whose attributes name, skip and flatten fields.

use std::collections::BTreeMap;
use std::fmt;

use abide::prelude::*;

use super::handlers::{DebugView, Destination, SampleObject, SampleWrite, StoredAt, top_level};
use super::sample::{Sampled, confused, confused_in, lossy, lossy_in, omitted, samples, sound};

top_level!(Named, TwoNames, Omitting, Unread, Flattened, Transparent);

/// Fields with `skip` or `skip_serializing` are not state, so the model does not see their values.
#[derive(Clone, Default, Deserialize)]
struct NotState(#[expect(dead_code, reason = "the value only has to differ from the default")] u8);

impl fmt::Debug for NotState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("_")
    }
}

fn seven() -> u8 {
    7
}

fn is_small(number: &u8) -> bool {
    *number < 3
}

#[object]
#[derive(Clone, Debug)]
#[serde(rename = "Other", rename_all = "camelCase", deny_unknown_fields, bound = "")]
#[serde(expecting = "a struct with names")]
pub(super) struct Named {
    #[serde(bound = "")]
    two_words: u128,
    #[serde(rename = "a \"text\"", alias = "former", default)]
    text: String,
    #[serde(default = "seven", bound(serialize = "", deserialize = ""))]
    count: u8,
    limit: Option<Option<f64>>,
    #[serde(skip)]
    _cache: NotState,
}

samples! { Named:
    sound(Self::default()),
    sound(Self { two_words: u128::MAX, text: "é\n".into(), count: 7, limit: Some(Some(0.1)), _cache: NotState(1) }),
    sound(Self { limit: Some(None), count: 1, ..Self::default() }),
    lossy_in("limit", Self { limit: Some(Some(f64::NAN)), ..Self::default() }),
}

#[object]
#[derive(Clone, Debug)]
#[serde(rename(serialize = "Written", deserialize = "Loaded"), bound(serialize = "", deserialize = ""))]
#[serde(rename_all(serialize = "kebab-case", deserialize = "snake_case"))]
pub(super) struct TwoNames {
    #[serde(rename(serialize = "new", deserialize = "old"), alias = "new")]
    bridged: u8,
    #[serde(rename(serialize = "written", deserialize = "loaded"))]
    split: u8,
    two_words: u8,
}

samples! { TwoNames:
    sound(Self::default()),
    sound(Self { bridged: 1, split: 0, two_words: 0 }),
    lossy_in("written", Self { bridged: 2, split: 1, two_words: 0 }),
    lossy_in("two-words", Self { bridged: 3, split: 0, two_words: 1 }),
}

#[object(own_default)]
#[derive(Clone, Debug)]
pub(super) struct Omitting {
    #[serde(skip_serializing_if = "Option::is_none")]
    voucher: Option<u8>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tags: Vec<u8>,
    #[serde(default = "seven", skip_serializing_if = "is_small")]
    credits: u8,
}

impl Default for Omitting {
    fn default() -> Self {
        Self { voucher: Some(50), tags: vec![1], credits: 5 }
    }
}

samples! { Omitting:
    sound(Self::default()),
    sound(Self { voucher: Some(1), tags: vec![], credits: 7 }),
    omitted(Self { voucher: None, ..Self::default() }),
    omitted(Self { credits: 2, ..Self::default() }),
    omitted(Self { voucher: None, tags: vec![], credits: 0 }),
}

#[object]
#[derive(Clone, Debug)]
#[serde(tag = "type")]
pub(super) struct Unread {
    kept: u8,
    #[serde(skip_deserializing)]
    total: u8,
    #[serde(skip_serializing)]
    _input: NotState,
}

samples! { Unread:
    sound(Self::default()),
    sound(Self { kept: 1, total: 0, _input: NotState(1) }),
    lossy_in("total", Self { kept: 2, total: 1, _input: NotState(0) }),
}

/// Has no default for missing members, unlike an object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(crate = "::serde")]
struct Audit {
    editor: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    reviewer: Option<u8>,
}

#[object]
#[derive(Clone, Debug)]
pub(super) struct Flattened {
    #[serde(alias = "holder")]
    owner: u8,
    #[serde(flatten)]
    audit: Audit,
    #[serde(flatten)]
    labels: BTreeMap<String, u8>,
}

impl Flattened {
    fn with_label(name: &str, value: u8) -> Self {
        Self { owner: 1, audit: Audit::default(), labels: [(name.to_owned(), value)].into() }
    }
}

samples! { Flattened:
    sound(Self::default()),
    sound(Self::with_label("colour", 2)),
    sound(Self { audit: Audit { editor: 1, reviewer: Some(2) }, ..Self::with_label("", 2) }),
    lossy_in("owner", Self::with_label("owner", 2)),
    lossy_in("owner", Self::with_label("owner", 1)),
    lossy_in("holder", Self::with_label("holder", 2)),
    lossy_in("editor", Self::with_label("editor", 2)),
    lossy_in("reviewer", Self::with_label("reviewer", 2)),
    lossy_in("$abide.readers", Self::with_label("$abide.readers", 2)),
}

/// `#[object]` adds `default`, so `default = "…"` reaches the top level only through [`Transparent`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default = "DefaultFunction::missing")]
struct DefaultFunction {
    #[serde(skip_serializing_if = "Option::is_none")]
    quota: Option<u8>,
    used: u8,
}

impl DefaultFunction {
    fn missing() -> Self {
        Self { quota: Some(9), used: 0 }
    }
}

#[object(own_default)]
#[derive(Clone, Debug)]
#[serde(transparent)]
pub(super) struct Transparent {
    inner: DefaultFunction,
}

impl Default for Transparent {
    fn default() -> Self {
        Self { inner: DefaultFunction::missing() }
    }
}

samples! { Transparent:
    sound(Self::default()),
    sound(Self { inner: DefaultFunction { quota: Some(1), used: 1 } }),
    confused_in("quota", Self { inner: DefaultFunction::default() }),
}

/// Field attributes in the containers that cannot be an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum OmittingVariant {
    Required {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        tags: Vec<u8>,
    },
    Shifted(#[serde(default, skip_serializing_if = "is_zero")] u8, #[serde(default)] u8),
}

fn is_zero(number: &u8) -> bool {
    *number == 0
}

samples! { OmittingVariant:
    sound(Self::Required { tags: vec![1] }),
    sound(Self::Shifted(2, 0)),
    lossy(Self::Required { tags: vec![] }),
    confused(Self::Shifted(0, 2)),
}
