//! The old and the new build of each type.

use abide::prelude::*;
use abide::service::Fields;
use abide::{Log, Map, RegistryBuilder};

use super::counters::{
    AliasedLine, CENTS_PER_EURO, InCents, ListPrice, NotedLine, OwnSum, PlainLine, SumField, TaggedLine,
};
use super::model::{PairSide, SeenSums};

/// Longer than a round, so that a flow often continues on another build.
const FLOW_TIME: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangeClass {
    /// The check must pass.
    Ordinary,
    /// Whatever the check reports, old code must show the right value or refuse with AB0572.
    Guarded,
    /// Some runs show a wrong value or an error, so the check must fail before them.
    Harmful,
    /// Harmful, but serde hides the change from the check, which must report an unknown risk.
    Opaque,
}

pub(super) struct BuildPair {
    pub(super) name: &'static str,
    pub(super) class: ChangeClass,
    pub(super) bind: fn(RegistryBuilder, PairSide) -> RegistryBuilder,
}

macro_rules! bind {
    (
        $registry:ident $name:literal $side:ident ($($option:tt)*) { $($(#[$serde:meta])? $field:ident: $type:ty),* }
    ) => {{
        #[object(name = $name, retry(initial = "1s", max_interval = "2s"), $($option)*)]
        struct Subject {
            $($(#[$serde])? $field: $type,)*
        }

        impl Subject {
            fn add(&mut self, amount: u64) {
                $(self.$field.add(amount);)*
            }

            fn show(&self) -> SeenSums {
                let mut seen = SeenSums { side: PairSide::$side, total: 0, own: None, price: None };
                $(self.$field.show(&mut seen);)*
                seen
            }
        }

        #[handlers]
        impl Subject {
            fn put(&mut self, _cx: &mut Turn, amount: u64) -> SeenSums {
                self.add(amount);
                $(self.$field.add_own(amount);)*
                self.show()
            }

            fn deliver(&mut self, _cx: &mut Turn, amount: u64) {
                self.add(amount);
            }

            async fn work(&mut self, cx: &mut Flow, amounts: [u64; 2]) -> Result<(), Terminal> {
                self.add(amounts[0]);
                cx.sleep(FLOW_TIME).await?;
                self.add(amounts[1]);
                Ok(())
            }

            fn sums(&self, _cx: &Read) -> SeenSums {
                self.show()
            }
        }

        $registry.bind::<Subject>()
    }};
}

macro_rules! pairs {
    ($($class:ident $name:literal: $old:tt => $options:tt $new:tt)*) => {
        pub(super) fn all() -> Vec<BuildPair> {
            vec![$(BuildPair {
                name: $name,
                class: ChangeClass::$class,
                bind: |registry, side| match side {
                    PairSide::Old => bind!(registry $name Old () $old),
                    PairSide::New => bind!(registry $name New $options $new),
                },
            }),*]
        }
    };
}

pairs! {
    Ordinary "AddedField": { total: u64 } => () { total: u64, own: OwnSum }
    Ordinary "AddedMap": { total: u64 } => () { total: u64, own: Map<u64, u64> }
    Ordinary "AddedMember": { line: PlainLine } => () { line: NotedLine }
    Ordinary "AliasedField": { total: u64 } => () { #[serde(alias = "total")] sum: u64 }
    Ordinary "ChangedDefault": { total: u64, price: ListPrice<10> } => () { total: u64, price: ListPrice<20> }

    Guarded "MigratedName": { total: u64 } => (migrate = to_cents) { cents: InCents }
    Guarded "MigratedType": { total: u64 } => (migrate = to_text) { total: String }
    Guarded "RemovedField": { total: u64, own: OwnSum } => (removed = ["own"]) { total: u64 }
    Guarded "RemovedMap": { total: u64, own: Map<u64, u64> } => (removed = ["own"]) { total: u64 }

    Harmful "RenamedField": { total: u64 } => () { sum: u64 }
    Harmful "MigratedInPlace": { total: u64 } => (migrate = to_cents_in_place) { total: InCents }
    Harmful "AliasedMember": { line: PlainLine } => () { line: AliasedLine }
    Harmful "AddedMemberOfOption": { line: Option<PlainLine> } => () { line: Option<NotedLine> }
    Opaque "AddedBufferedMember": { line: Option<TaggedLine<PlainLine>> } => () { line: Option<TaggedLine<NotedLine>> }
    Harmful "LostBufferedMember": { line: Option<TaggedLine<NotedLine>> } => () { line: Option<TaggedLine<PlainLine>> }
    Harmful "ListToLog": { amounts: Vec<u64> } => () { amounts: Log<u64> }
}

fn numeric_total(fields: &Fields) -> Option<u64> {
    serde_json::from_slice(fields.get("total")?).ok()
}

fn to_cents(fields: &mut Fields) {
    if let Some(euros) = numeric_total(fields) {
        fields.remove("total");
        fields.insert("cents".to_owned(), (euros * CENTS_PER_EURO).to_string().into());
    }
}

fn to_text(fields: &mut Fields) {
    if let Some(total) = numeric_total(fields) {
        fields.insert("total".to_owned(), format!("\"{total}\"").into());
    }
}

/// Leaves its own result unchanged, but old code reads that result as euros.
fn to_cents_in_place(fields: &mut Fields) {
    if let Some(euros) = numeric_total(fields).filter(|total| !total.is_multiple_of(CENTS_PER_EURO)) {
        fields.insert("total".to_owned(), (euros * CENTS_PER_EURO).to_string().into());
    }
}
