//! The old and the new code of each change.

use std::collections::BTreeMap;

use abide::prelude::*;
use abide::service::Fields;
use abide::{Limit, Log, Map};

use super::values::{
    Amount, AnyPayment, ForgetfulItem, InList, Item, Noted, NotedItem, Payment, RenamedItem, StrictItem, Sum,
};
use super::{Build, Change, DELAY};

/// The amount of each message.
pub(super) const MESSAGE: u32 = 10;
/// The sum of a flow's key at its end.
pub(super) const FLOW_SUM: u32 = 7;
/// The sum that a flow has saved before its first step.
pub(super) const WAITING_FLOW_SUM: u32 = 3;

/// Generates one release of a type. The parts after its fields replace the defaults in the second rule.
macro_rules! build {
    ($name:literal $options:tt $fields:tt) => {
        build!($name $options $fields argument(u32) handler() steps(one_step) read(false))
    };
    ($name:literal $options:tt $fields:tt argument($argument:ty) handler $handler:tt) => {
        build!($name $options $fields argument($argument) handler $handler steps(one_step) read(false))
    };
    ($name:literal $options:tt $fields:tt steps($steps:ident) read($read:literal) $(keep($kept:ident))?) => {
        build!($name $options $fields argument(u32) handler() steps($steps) read($read) $(keep($kept))?)
    };
    (
        $name:literal ($($option:tt)*) { $(#[$attribute:meta])? $field:ident: $type:ty $(, $own:ident: $own_type:ty)? }
        argument($argument:ty) handler($($handler:tt)*) steps($steps:ident) read($read:literal) $(keep($kept:ident))?
    ) => {{
        #[object(name = $name, retry(initial = "1s", max_interval = "2s"), $($option)*)]
        struct Subject {
            $(#[$attribute])? $field: $type,
            $($own: $own_type,)?
        }

        #[handlers]
        impl Subject {
            fn put(&mut self, _cx: &mut Turn, amount: u32) {
                self.$field.add_marked(amount);
                $(self.$own.add(amount);)?
            }

            fn seed(&mut self, _cx: &mut Turn) {
                self.$field.add(1);
            }

            fn sums(&self, _cx: &Read) -> (u32, Option<u32>) {
                (self.$field.sum(), self.$field.marks()$(.or(Some(self.$own.sum())))?)
            }

            fn remind(&mut self, cx: &mut Turn) {
                cx.object::<Self>("delayed").deliver(Amount::of(MESSAGE)).send_after(DELAY);
            }

            #[handler(private, $($handler)*)]
            fn deliver(&mut self, _cx: &mut Turn, message: $argument) {
                self.$field.add(message.amount());
            }

            async fn work(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
                if $read {
                    assert_eq!(self.$field.sum(), 1);
                }
                self.$field.add(2);
                cx.save().await?;
                $steps(cx).await?;
                cx.object::<Self>("copies").deliver(Amount::of(MESSAGE)).send();
                cx.signal::<()>("go").await?;
                self.$field.add(self.$field.sum() + 1);
                Ok(())
            }
        }

        $(
            // A repetition must use its variable.
            const _: Option<$kept> = None;

            #[handlers(version = 1)]
            impl Subject {
                #[handler(name = "work")]
                async fn work_v1(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
                    self.$field.add(2);
                    cx.save().await?;
                    one_step(cx).await?;
                    cx.object::<Self>("copies").deliver(Amount::of(MESSAGE)).send();
                    cx.signal::<()>("go").await?;
                    self.$field.add(self.$field.sum() + 1);
                    Ok(())
                }
            }
        )?

        Build { name: $name, bind: |server| server.bind::<Subject>()$(.keep::<$kept>())? }
    }};
}

async fn one_step(cx: &Flow) -> Result<(), Terminal> {
    cx.run("pay", || async { Ok(1u32) }).await.map(drop)
}

async fn two_steps(cx: &Flow) -> Result<(), Terminal> {
    cx.run("check", || async { Ok(()) }).await?;
    one_step(cx).await
}

async fn gated_step(cx: &Flow) -> Result<(), Terminal> {
    if cx.changed("check") { two_steps(cx).await } else { one_step(cx).await }
}

async fn text_step(cx: &Flow) -> Result<(), Terminal> {
    cx.run("pay", || async { Ok("1".to_owned()) }).await.map(drop)
}

async fn limited_step(cx: &Flow, limit: Limit) -> Result<(), Terminal> {
    cx.run("pay", || async { Ok(1u32) }).limit(limit).await.map(drop)
}

async fn hourly_step(cx: &Flow) -> Result<(), Terminal> {
    limited_step(cx, Limit::rate("raised", 10, Duration::from_secs(3_600))).await
}

async fn frequent_step(cx: &Flow) -> Result<(), Terminal> {
    limited_step(cx, Limit::rate("raised", 100, Duration::from_secs(1))).await
}

async fn bank_step(cx: &Flow) -> Result<(), Terminal> {
    limited_step(cx, Limit::concurrency("bank", 1)).await
}

async fn provider_step(cx: &Flow) -> Result<(), Terminal> {
    limited_step(cx, Limit::concurrency("provider", 1)).await
}

fn to_text(fields: &mut Fields) {
    if let Some(total) = fields.remove("total") {
        fields.insert("text".to_owned(), format!("\"{}\"", str::from_utf8(&total).unwrap()).into());
    }
}

macro_rules! changes {
    ($($description:literal: $old:tt => $new:tt)*) => {
        pub(super) fn changes() -> Vec<Change> {
            vec![$(Change { description: $description, old: build!$old, new: build!$new }),*]
        }
    };
}

changes! {
    "add a field": ("F1" () { total: u32 }) => ("F1" () { total: u32, extra: u32 })
    "add a `Map`": ("F2" () { total: u32 }) => ("F2" () { total: u32, extra: Map<u32, u32> })
    "remove a field": ("F3" () { total: u32, extra: u32 }) => ("F3" () { total: u32 })
    "remove a field with `removed`":
        ("F4" () { total: u32, extra: u32 }) => ("F4" (removed = ["extra"]) { total: u32 })
    "rename a field with `alias`": ("F5" () { total: u32 }) => ("F5" () { #[serde(alias = "total")] sum: u32 })
    "rename a `Map` with `alias`":
        ("F6" () { total: Map<u32, u32> }) => ("F6" () { #[serde(alias = "total")] sum: Map<u32, u32> })
    "rename a field without `alias`": ("F7" () { total: u32 }) => ("F7" () { sum: u32 })
    "widen a field from `u32` to `u64`": ("F8" () { total: u32 }) => ("F8" () { total: u64 })
    "change a field from a number to text": ("F9" () { total: u32 }) => ("F9" () { total: String })
    "the same with `migrate`": ("F10" () { total: u32 }) => ("F10" (migrate = to_text) { text: String })

    "add an `Option` to a nested struct": ("N1" () { total: Item }) => ("N1" () { total: Noted })
    "add an `Option` to the elements of a list": ("N2" () { total: InList<Item> }) => ("N2" () { total: InList<Noted> })
    "remove a member of the elements of a list": ("N3" () { total: InList<Noted> }) => ("N3" () { total: InList<Item> })
    "add a member without a default": ("N4" () { total: Vec<Item> }) => ("N4" () { total: Vec<StrictItem> })
    "rename a nested member with `alias`": ("N5" () { total: Item }) => ("N5" () { total: RenamedItem })
    "rename a nested member without `alias`": ("N8" () { total: Item }) => ("N8" () { total: ForgetfulItem })
    "add a variant, and use it in a flow": ("N6" () { total: Vec<Payment> }) => ("N6" () { total: Vec<AnyPayment> })
    "remove a variant": ("N7" () { total: Vec<AnyPayment> }) => ("N7" () { total: Vec<Payment> })

    "turn a `Vec` into a `Log`": ("C1" () { total: Vec<u32> }) => ("C1" () { total: Log<u32> })
    "turn a `BTreeMap` into a `Map`": ("C2" () { total: BTreeMap<u32, u32> }) => ("C2" () { total: Map<u32, u32> })
    "change the key type of a `Map`": ("C3" () { total: Map<u32, u32> }) => ("C3" () { total: Map<String, u32> })
    "change the value type of a `Map`": ("C4" () { total: Map<u32, u32> }) => ("C4" () { total: Map<u32, String> })
    "add an `Option` to the values of a `Map`":
        ("C5" () { total: Map<u32, Item> }) => ("C5" () { total: Map<u32, NotedItem> })
    "rename a member of the values of a `Map` without `alias`":
        ("C6" () { total: Map<u32, Item> }) => ("C6" () { total: Map<u32, ForgetfulItem> })

    "rename a type with `was`": ("T1" () { total: u32 }) => ("T1b" (was = "T1") { total: u32 })
    "rename a type without `was`": ("T2" () { total: u32 }) => ("T2b" () { total: u32 })
    "rename a handler with `was`":
        ("H1" () { total: u32 }) => ("H1" () { total: u32 } argument(u32) handler(name = "take", was = "deliver"))
    "rename a handler without `was`":
        ("H2" () { total: u32 }) => ("H2" () { total: u32 } argument(u32) handler(name = "take"))
    "add an `Option` to an argument":
        ("H3" () { total: u32 } argument(Item) handler()) => ("H3" () { total: u32 } argument(NotedItem) handler())
    "change the type of an argument": ("H4" () { total: u32 }) => ("H4" () { total: u32 } argument(Item) handler())

    "add a step": ("S1" () { total: u32 }) => ("S1" () { total: u32 } steps(two_steps) read(false))
    "add a step behind `cx.changed`": ("S2" () { total: u32 }) => ("S2" () { total: u32 } steps(gated_step) read(false))
    "change the result type of a step": ("S3" () { total: u32 }) => ("S3" () { total: u32 } steps(text_step) read(false))
    "add a read of a `Map` to a flow":
        ("R1" () { total: Map<u32, u32> }) => ("R1" () { total: Map<u32, u32> } steps(one_step) read(true))
    "remove a read of a `Map` from a flow":
        ("R2" () { total: Map<u32, u32> } steps(one_step) read(true)) => ("R2" () { total: Map<u32, u32> })
    "raise a limit": ("L1" () { total: u32 } steps(hourly_step) read(false))
        => ("L1" () { total: u32 } steps(frequent_step) read(false))
    "rename a limit": ("L2" () { total: u32 } steps(bank_step) read(false))
        => ("L2" () { total: u32 } steps(provider_step) read(false))
    "add the first version and a step, and keep version 1":
        ("V1" () { total: u32 }) => ("V1" (version = 2) { total: u32 } steps(two_steps) read(false) keep(SubjectV1))
    "raise the version without `keep`": ("V2" (version = 1) { total: u32 }) => ("V2" (version = 2) { total: u32 })
}
