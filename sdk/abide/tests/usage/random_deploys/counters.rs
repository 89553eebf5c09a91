//! The types of fields. Each stores the same sums in another form.

use abide::{Log, Map};
use serde::{Deserialize, Serialize};

use super::model::SeenSums;

pub(super) const CENTS_PER_EURO: u64 = 100;

pub(super) trait SumField {
    /// Receives the amounts of all requests.
    fn add(&mut self, _amount: u64) {}

    /// Receives the amounts of calls, after [`SumField::add`].
    fn add_own(&mut self, _amount: u64) {}

    fn show(&self, seen: &mut SeenSums);
}

/// Implements [`SumField`] for types that hold only the total.
macro_rules! totals {
    ($($type:ty: |$field:ident, $amount:ident| $add:expr, $total:expr;)*) => {$(
        impl SumField for $type {
            fn add(&mut self, $amount: u64) {
                let $field = self;
                $add;
            }

            fn show(&self, seen: &mut SeenSums) {
                let $field = self;
                seen.total = $total;
            }
        }
    )*};
}

totals! {
    u64: |total, amount| *total += amount, *total;
    String: |text, amount| *text = (text.parse().unwrap_or(0) + amount).to_string(), text.parse().unwrap_or(0);
    Vec<u64>: |list, amount| list.push(amount), list.iter().sum();
    Log<u64>: |log, amount| log.push(amount), log.iter().sum();
    InCents: |cents, amount| cents.0 += amount * CENTS_PER_EURO, cents.0 / CENTS_PER_EURO;
    PlainLine: |line, amount| line.count += amount, line.count;
    AliasedLine: |line, amount| line.quantity += amount, line.quantity;
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct InCents(u64);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PlainLine {
    count: u64,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct AliasedLine {
    #[serde(alias = "count")]
    quantity: u64,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct NotedLine {
    count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<u64>,
}

impl SumField for NotedLine {
    fn add(&mut self, amount: u64) {
        self.count += amount;
    }

    fn add_own(&mut self, amount: u64) {
        *self.note.get_or_insert(0) += amount;
    }

    fn show(&self, seen: &mut SeenSums) {
        seen.total = self.count;
        seen.own = Some(self.note.unwrap_or(0));
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct OwnSum(u64);

impl SumField for OwnSum {
    fn add_own(&mut self, amount: u64) {
        self.0 += amount;
    }

    fn show(&self, seen: &mut SeenSums) {
        seen.own = Some(self.0);
    }
}

impl SumField for Map<u64, u64> {
    fn add_own(&mut self, amount: u64) {
        self.insert(amount, amount);
    }

    fn show(&self, seen: &mut SeenSums) {
        seen.own = Some(self.iter().map(|(_, amount)| amount).sum());
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ListPrice<const DEFAULT: u64>(u64);

impl<const DEFAULT: u64> Default for ListPrice<DEFAULT> {
    fn default() -> Self {
        Self(DEFAULT)
    }
}

impl<const DEFAULT: u64> SumField for ListPrice<DEFAULT> {
    fn show(&self, seen: &mut SeenSums) {
        seen.price = Some(self.0);
    }
}

impl<T: SumField + Default> SumField for Option<T> {
    fn add(&mut self, amount: u64) {
        self.get_or_insert_default().add(amount);
    }

    fn add_own(&mut self, amount: u64) {
        self.get_or_insert_default().add_own(amount);
    }

    fn show(&self, seen: &mut SeenSums) {
        self.as_ref().unwrap_or(&T::default()).show(seen);
    }
}

/// Serde buffers the members of such an enum, which hides them from a trace of the type.
#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
pub(super) enum TaggedLine<T> {
    Open(T),
}

impl<T: Default> Default for TaggedLine<T> {
    fn default() -> Self {
        Self::Open(T::default())
    }
}

impl<T: SumField> SumField for TaggedLine<T> {
    fn add(&mut self, amount: u64) {
        let Self::Open(line) = self;
        line.add(amount);
    }

    fn add_own(&mut self, amount: u64) {
        let Self::Open(line) = self;
        line.add_own(amount);
    }

    fn show(&self, seen: &mut SeenSums) {
        let Self::Open(line) = self;
        line.show(seen);
    }
}
