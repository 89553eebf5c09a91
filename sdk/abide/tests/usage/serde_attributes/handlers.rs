//! The handlers that write samples. Macros generate them, because objects cannot be generic.

use std::collections::BTreeMap;
use std::fmt::Debug;

use abide::prelude::*;

use super::sample::Sampled;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Destination {
    TopLevel,
    Field,
    Optional,
    List,
    Map,
    Log,
    Message,
    Step,
}

/// The point at which a handler's change is stored.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum StoredAt {
    TurnEnd,
    FlowEnd,
    Sleep,
    Save,
}

impl StoredAt {
    pub(super) const ALL: [Self; 4] = [Self::TurnEnd, Self::FlowEnd, Self::Sleep, Self::Save];
}

/// Names its sample by index, so that the value reaches the handler without serde.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct SampleWrite {
    pub(super) sample: usize,
    pub(super) destination: Destination,
    pub(super) stored_at: StoredAt,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct DebugView {
    pub(super) values: BTreeMap<Destination, Vec<String>>,
    /// A second field that each write changes, so a refusal must undo it. A top-level sample has none.
    pub(super) writes: Option<u32>,
}

pub(super) fn debug_texts(values: impl IntoIterator<Item: Debug>) -> Vec<String> {
    values.into_iter().map(|value| format!("{value:?}")).collect()
}

/// An object with the handlers `in_turn`, `in_flow` and `show`.
pub(super) trait SampleObject: abide::Handlers + Default + serde::de::DeserializeOwned {
    type Value: Sampled;

    fn view(&self) -> DebugView;

    /// Returns the value that the JSON of `value` loads as.
    fn copy(value: &Self::Value) -> Option<Self::Value> {
        serde_json::from_str(&serde_json::to_string(value).ok()?).ok()
    }
}

/// Implements [`SampleObject`] for an object whose samples replace its whole state.
macro_rules! top_level {
    ($($object:ident),+) => {$(
        impl SampleObject for $object {
            type Value = Self;

            fn copy(value: &Self) -> Option<Self> {
                abide::Entity::load(&abide::encode_fields(value).ok()?).ok()
            }

            fn view(&self) -> DebugView {
                DebugView { values: [(Destination::TopLevel, vec![format!("{self:?}")])].into(), writes: None }
            }
        }

        #[handlers]
        impl $object {
            fn in_turn(&mut self, _cx: &mut Turn, write: SampleWrite) {
                *self = Self::sample(write.sample);
            }

            async fn in_flow(&mut self, cx: &mut Flow, write: SampleWrite) -> Result<(), Terminal> {
                *self = Self::sample(write.sample);
                match write.stored_at {
                    StoredAt::Sleep => cx.sleep(2 * crate::SECOND).await,
                    StoredAt::Save => cx.save().await,
                    StoredAt::TurnEnd | StoredAt::FlowEnd => Ok(()),
                }
            }

            fn show(&self, _cx: &Read) -> DebugView {
                self.view()
            }
        }
    )+};
}

/// Declares a [`SampleObject`] with every destination below the top level.
macro_rules! holder {
    ($object:ident, $value:ident) => {
        #[object]
        pub(super) struct $object {
            direct: $value,
            optional: Option<$value>,
            list: Vec<$value>,
            map: abide::Map<u8, $value>,
            log: abide::Log<$value>,
            /// These two hold `Debug` texts, so that a refusal of the state cannot hide a loss on the way.
            message: Option<String>,
            step: Option<String>,
            writes: u32,
        }

        impl SampleObject for $object {
            type Value = $value;

            fn view(&self) -> DebugView {
                let values = [
                    (Destination::Field, debug_texts([&self.direct])),
                    (Destination::Optional, debug_texts(&self.optional)),
                    (Destination::List, debug_texts(&self.list)),
                    (Destination::Map, debug_texts(self.map.get(&0))),
                    (Destination::Log, debug_texts(self.log.iter())),
                    (Destination::Message, Vec::from_iter(self.message.clone())),
                    (Destination::Step, Vec::from_iter(self.step.clone())),
                ];
                DebugView { values: values.into(), writes: Some(self.writes) }
            }
        }

        impl $object {
            fn store(&mut self, destination: Destination, value: $value) {
                match destination {
                    Destination::Field => self.direct = value,
                    Destination::Optional => self.optional = Some(value),
                    Destination::List => self.list.push(value),
                    Destination::Map => _ = self.map.insert(0, value),
                    Destination::Log => _ = self.log.push(value),
                    Destination::TopLevel | Destination::Message | Destination::Step => unreachable!(),
                }
            }
        }

        #[handlers]
        impl $object {
            fn in_turn(&mut self, cx: &mut Turn, write: SampleWrite) {
                let value = $value::sample(write.sample);
                let key = cx.key().to_owned();
                match write.destination {
                    Destination::Message => _ = cx.object::<Self>(key).receive(value).send(),
                    destination => self.store(destination, value),
                }
                self.writes += 1;
            }

            async fn in_flow(&mut self, cx: &mut Flow, write: SampleWrite) -> Result<(), Terminal> {
                let value = $value::sample(write.sample);
                match write.destination {
                    Destination::Message => _ = cx.object::<Self>(cx.key()).receive(value).send(),
                    Destination::Step => self.step = Some(format!("{:?}", value.through_step(cx).await?)),
                    destination => self.store(destination, value),
                }
                self.writes += 1;
                match write.stored_at {
                    StoredAt::Sleep => cx.sleep(2 * crate::SECOND).await,
                    StoredAt::Save => cx.save().await,
                    StoredAt::TurnEnd | StoredAt::FlowEnd => Ok(()),
                }
            }

            fn receive(&mut self, _cx: &mut Turn, value: $value) {
                self.message = Some(format!("{value:?}"));
            }

            fn show(&self, _cx: &Read) -> DebugView {
                self.view()
            }
        }
    };
}

pub(super) use {holder, top_level};
