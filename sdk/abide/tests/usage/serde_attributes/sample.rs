//! The values that handlers write.

use std::fmt::Debug;

use abide::prelude::*;
use serde::de::DeserializeOwned;

#[derive(Clone, Copy)]
pub(super) enum Soundness {
    /// It loads as it was written.
    Sound,
    /// Serde omits a field and reads another default. An object stores that field, but a nested value is refused.
    Omitted,
    /// It may load as another value, or not at all. At the top level, a refusal must contain this name.
    Lossy(&'static str),
    /// It would load with another meaning, so it is refused. The name is that of [`Soundness::Lossy`].
    Confused(&'static str),
    /// A variant with the serde name of another one. It is refused, but in a field only `PartialEq` shows it.
    Namesake,
}

pub(super) struct Sample<T> {
    pub(super) value: T,
    pub(super) soundness: Soundness,
}

impl<T> Sample<T> {
    pub(super) fn map<U>(self, convert: fn(T) -> U) -> Sample<U> {
        Sample { value: convert(self.value), soundness: self.soundness }
    }
}

pub(super) fn sound<T>(value: T) -> Sample<T> {
    Sample { value, soundness: Soundness::Sound }
}

pub(super) fn omitted<T>(value: T) -> Sample<T> {
    Sample { value, soundness: Soundness::Omitted }
}

pub(super) fn lossy_in<T>(field: &'static str, value: T) -> Sample<T> {
    Sample { value, soundness: Soundness::Lossy(field) }
}

pub(super) fn confused_in<T>(field: &'static str, value: T) -> Sample<T> {
    Sample { value, soundness: Soundness::Confused(field) }
}

pub(super) fn confused<T>(value: T) -> Sample<T> {
    confused_in("", value)
}

/// For types that are never an object.
pub(super) fn lossy<T>(value: T) -> Sample<T> {
    lossy_in("", value)
}

pub(super) trait Sampled: Clone + Debug + Serialize + DeserializeOwned + 'static {
    fn samples() -> Vec<Sample<Self>>;

    fn sample(index: usize) -> Self {
        Self::samples().swap_remove(index).value
    }

    /// Returns the value as a flow receives it from a step.
    async fn through_step(self, cx: &Flow) -> Result<Self, Terminal> {
        produce(cx, self).await
    }
}

pub(super) async fn produce<T: Sampled>(cx: &Flow, value: T) -> Result<T, Terminal> {
    cx.run("produce", || std::future::ready(Ok(value.clone()))).await
}

macro_rules! samples {
    ($type:ty: $($sample:expr),+ $(,)?) => {
        impl super::sample::Sampled for $type {
            fn samples() -> Vec<super::sample::Sample<Self>> {
                vec![$($sample),+]
            }
        }
    };
}

pub(super) use samples;
