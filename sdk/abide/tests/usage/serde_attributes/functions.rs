//! Types whose attributes call user code. Small numbers survive it, so a trial with such numbers finds no loss.

use abide::prelude::*;
use serde::{Deserializer, Serializer};

use super::handlers::{DebugView, Destination, SampleObject, SampleWrite, StoredAt, top_level};
use super::sample::{Sampled, lossy, lossy_in, samples, sound};

top_level!(FieldFunctions, ConvertedFrom, TriedFrom, Remote);

const PERCENT_MAX: u32 = 100;

fn inflate(percent: u32) -> u32 {
    if percent > PERCENT_MAX { 2 * PERCENT_MAX } else { percent }
}

mod percent {
    use super::*;

    pub(super) fn serialize<S: Serializer>(percent: &u32, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u32(inflate(*percent))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
        Ok(u32::deserialize(deserializer)?.min(PERCENT_MAX))
    }
}

/// State owns its data, so `borrow` occurs only in an intermediate type. A text with escapes cannot be borrowed.
mod borrowed {
    use super::*;

    #[derive(Serialize, Deserialize)]
    struct BorrowedField<'a>(#[serde(borrow = "'a")] &'a str);

    #[derive(Serialize, Deserialize)]
    enum BorrowedVariant<'a> {
        #[serde(borrow)]
        Text(BorrowedField<'a>),
    }

    pub(super) fn serialize<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
        BorrowedVariant::Text(BorrowedField(text)).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
        let BorrowedVariant::Text(BorrowedField(text)) = BorrowedVariant::deserialize(deserializer)?;
        Ok(text.to_owned())
    }
}

#[object]
#[derive(Clone, Debug)]
pub(super) struct FieldFunctions {
    #[serde(serialize_with = "percent::serialize")]
    written: u32,
    #[serde(deserialize_with = "percent::deserialize")]
    loaded: u32,
    #[serde(with = "borrowed")]
    text: String,
}

samples! { FieldFunctions:
    sound(Self { written: 5, loaded: 100, text: "plain".into() }),
    lossy_in("written", Self { written: 101, ..Self::default() }),
    lossy_in("loaded", Self { loaded: 101, ..Self::default() }),
    lossy_in("text", Self { text: "two\nlines".into(), ..Self::default() }),
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredShare {
    share: u32,
}

#[object]
#[derive(Clone, Debug)]
#[serde(from = "StoredShare", into = "StoredShare")]
pub(super) struct ConvertedFrom {
    percent: u32,
}

impl From<StoredShare> for ConvertedFrom {
    fn from(stored: StoredShare) -> Self {
        Self { percent: stored.share.min(PERCENT_MAX) }
    }
}

impl From<ConvertedFrom> for StoredShare {
    fn from(value: ConvertedFrom) -> Self {
        Self { share: value.percent }
    }
}

samples!(ConvertedFrom: sound(Self::default()), sound(Self { percent: 5 }), lossy_in("share", Self { percent: 101 }));

#[object]
#[derive(Clone, Debug)]
#[serde(try_from = "StoredShare")]
pub(super) struct TriedFrom {
    share: u32,
}

impl TryFrom<StoredShare> for TriedFrom {
    type Error = &'static str;

    /// Only this function knows the invalid field, so the refusal has to quote its error.
    fn try_from(StoredShare { share }: StoredShare) -> Result<Self, Self::Error> {
        if share > PERCENT_MAX { Err("`share` is too large") } else { Ok(Self { share }) }
    }
}

samples!(TriedFrom: sound(Self::default()), sound(Self { share: 5 }), lossy_in("share", Self { share: 101 }));

#[object]
#[derive(Clone, Debug)]
#[serde(remote = "Self")]
pub(super) struct Remote {
    #[serde(getter = "Remote::inflated")]
    share: u32,
}

impl Remote {
    fn inflated(&self) -> u32 {
        inflate(self.share)
    }
}

impl Serialize for Remote {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Remote {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::deserialize(deserializer)
    }
}

samples!(Remote: sound(Self::default()), sound(Self { share: 5 }), lossy_in("share", Self { share: 101 }));

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(into = "StoredShare")]
pub(super) struct ConvertedInto {
    share: u32,
}

impl From<ConvertedInto> for StoredShare {
    fn from(value: ConvertedInto) -> Self {
        Self { share: inflate(value.share) }
    }
}

samples!(ConvertedInto: sound(Self { share: 5 }), lossy(Self { share: 101 }));

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum WritingVariant {
    #[serde(serialize_with = "percent::serialize")]
    Written(u32),
}

samples!(WritingVariant: sound(Self::Written(5)), lossy(Self::Written(101)));

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum LoadingVariant {
    #[serde(deserialize_with = "percent::deserialize")]
    Loaded(u32),
    #[serde(with = "percent")]
    Both(u32),
}

samples! { LoadingVariant:
    sound(Self::Loaded(5)),
    sound(Self::Both(5)),
    lossy(Self::Loaded(101)),
    lossy(Self::Both(101)),
}
