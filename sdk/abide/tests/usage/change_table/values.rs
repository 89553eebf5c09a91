//! The types of fields and arguments. Each can hold a sum of amounts.

use std::collections::BTreeMap;

use abide::prelude::*;
use abide::{Log, Map};
use serde::de::DeserializeOwned;

/// A value that holds one amount.
pub(super) trait Amount: Serialize + DeserializeOwned {
    fn of(amount: u32) -> Self;
    fn amount(&self) -> u32;
}

/// A field that sums amounts.
pub(super) trait Sum {
    fn add(&mut self, amount: u32);
    fn sum(&self) -> u32;

    /// Like [`Sum::add`], but also counts `amount` in the part that only this release has.
    fn add_marked(&mut self, amount: u32) {
        self.add(amount);
    }

    /// Returns the sum of that part, if there is one.
    fn marks(&self) -> Option<u32> {
        None
    }
}

macro_rules! amounts {
    ($($type:ty: |$amount:ident| $of:expr, |$value:ident| $get:expr;)*) => {$(
        impl Amount for $type {
            fn of($amount: u32) -> Self {
                $of
            }

            fn amount(&self) -> u32 {
                let $value = self;
                $get
            }
        }

        impl Sum for $type {
            fn add(&mut self, amount: u32) {
                *self = Self::of(self.amount() + amount);
            }

            fn sum(&self) -> u32 {
                self.amount()
            }
        }
    )*};
}

amounts! {
    u32: |amount| amount, |value| *value;
    u64: |amount| amount.into(), |value| u32::try_from(*value).unwrap();
    String: |amount| amount.to_string(), |value| value.parse().unwrap_or(0);
    Item: |count| Self { count }, |value| value.count;
    NotedItem: |count| Self { count, note: None }, |value| value.count;
    StrictItem: |count| Self { count, weight: 1 }, |value| value.count;
    RenamedItem: |quantity| Self { quantity }, |value| value.quantity;
    ForgetfulItem: |quantity| Self { quantity }, |value| value.quantity;
    Payment: |amount| Self::Cash(amount), |value| { let Payment::Cash(amount) = value; *amount };
    AnyPayment: |amount| Self::Card(amount), |value| {
        let (AnyPayment::Cash(amount) | AnyPayment::Card(amount)) = value;
        *amount
    };
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Item {
    count: u32,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct NotedItem {
    count: u32,
    note: Option<u32>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StrictItem {
    count: u32,
    weight: u32,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct RenamedItem {
    #[serde(alias = "count")]
    quantity: u32,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ForgetfulItem {
    quantity: u32,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Payment {
    Cash(u32),
}

#[derive(Serialize, Deserialize)]
pub(super) enum AnyPayment {
    Cash(u32),
    Card(u32),
}

/// A [`NotedItem`] whose note is in use.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Noted(NotedItem);

impl Sum for Noted {
    fn add(&mut self, amount: u32) {
        self.0.count += amount;
    }

    fn sum(&self) -> u32 {
        self.0.count
    }

    fn add_marked(&mut self, amount: u32) {
        self.add(amount);
        *self.0.note.get_or_insert(0) += amount;
    }

    fn marks(&self) -> Option<u32> {
        Some(self.0.note.unwrap_or(0))
    }
}

/// A list whose only element changes in place.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct InList<T>(Vec<T>);

impl<T: Sum + Default> InList<T> {
    fn element(&mut self) -> &mut T {
        self.0.resize_with(1, T::default);
        &mut self.0[0]
    }
}

impl<T: Sum + Default> Sum for InList<T> {
    fn add(&mut self, amount: u32) {
        self.element().add(amount);
    }

    fn sum(&self) -> u32 {
        self.0.iter().map(Sum::sum).sum()
    }

    fn add_marked(&mut self, amount: u32) {
        self.element().add_marked(amount);
    }

    fn marks(&self) -> Option<u32> {
        self.0.first()?.marks()
    }
}

impl<T: Amount> Sum for Vec<T> {
    fn add(&mut self, amount: u32) {
        self.push(T::of(amount));
    }

    fn sum(&self) -> u32 {
        self.iter().map(Amount::amount).sum()
    }
}

impl<T: Amount> Sum for Log<T> {
    fn add(&mut self, amount: u32) {
        self.push(T::of(amount));
    }

    fn sum(&self) -> u32 {
        self.iter().map(|entry| entry.amount()).sum()
    }
}

impl Sum for BTreeMap<u32, u32> {
    fn add(&mut self, amount: u32) {
        *self.entry(amount).or_default() += amount;
    }

    fn sum(&self) -> u32 {
        self.values().sum()
    }
}

impl<K: Amount, V: Amount> Sum for Map<K, V> {
    fn add(&mut self, amount: u32) {
        let before = self.get(&K::of(amount)).map_or(0, |value| value.amount());
        self.insert(K::of(amount), V::of(before + amount));
    }

    fn sum(&self) -> u32 {
        self.iter().map(|(_, value)| value.amount()).sum()
    }
}
