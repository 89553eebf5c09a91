//! Places the sampled types in fields, entries, messages and step results.
//!
//! An object per type would compile slowly, so enums combine the types. One opaque type makes Abide read back the whole
//! enum, which would hide a wrong proof for another type. The plain types therefore have their own enum, and steps
//! return a type alone if it could pass for plain and has no test at the top level.

use abide::prelude::*;

use super::fields::{Flattened, Named, Omitting, OmittingVariant, Transparent, TwoNames, Unread};
use super::functions::{
    ConvertedFrom, ConvertedInto, FieldFunctions, LoadingVariant, Remote, TriedFrom, WritingVariant,
};
use super::handlers::{DebugView, Destination, SampleObject, SampleWrite, StoredAt, debug_texts, holder};
use super::sample::{Sample, Sampled, produce};
use super::variants::{
    AdjacentTag, Ambiguous, ExternalTag, FieldIdentifier, InternalTag, OneWayVariant, PartlyTagged, Untagged,
    VariantIdentifier,
};

macro_rules! one_of {
    ($name:ident: $($type:ident),+ $(; alone in steps: $($alone:ident),+)?) => {
        #[derive(Clone, Debug, Default, Serialize, Deserialize)]
        pub(super) enum $name {
            #[default]
            Initial,
            $($type($type)),+
        }

        impl Sampled for $name {
            fn samples() -> Vec<Sample<Self>> {
                let mut samples = Vec::new();
                $(for sample in $type::samples() {
                    samples.push(sample.map(Self::$type));
                })+
                samples
            }

            async fn through_step(self, cx: &Flow) -> Result<Self, Terminal> {
                match self {
                    $($(Self::$alone(value) => produce(cx, value).await.map(Self::$alone),)+)?
                    other => produce(cx, other).await,
                }
            }
        }
    };
}

one_of!(PlainSample: Named, ExternalTag);

one_of! { OpaqueSample:
    TwoNames, Omitting, OmittingVariant, Unread, Flattened, Transparent,
    FieldFunctions, ConvertedFrom, ConvertedInto, TriedFrom, Remote, WritingVariant, LoadingVariant,
    OneWayVariant, InternalTag, AdjacentTag, PartlyTagged, Untagged, FieldIdentifier, VariantIdentifier;
    alone in steps: OmittingVariant, ConvertedInto, WritingVariant, LoadingVariant, OneWayVariant, FieldIdentifier
}

holder!(PlainHolder, PlainSample);
holder!(OpaqueHolder, OpaqueSample);
holder!(AmbiguousHolder, Ambiguous);
