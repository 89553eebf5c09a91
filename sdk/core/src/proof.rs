//! Decides once per type whether its values must be read back before they are stored.
//!
//! A type is *plain* if it is not recursive, serde derives or implements all of its `Deserialize`, and samples of all
//! its variants survive a round trip. Any doubt leads to a read-back, which costs only time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::json::members::{member_text, object_text};
use crate::json::{Composition, Encoding, VariantId, is_same};
use crate::shape::{Member, Shape, derived_shape, sample_text};
use crate::{panics, polling};

thread_local! {
    /// The proofs by the address of their function. Not every type is `'static`, so `TypeId` cannot identify it.
    static PROOFS: RefCell<BTreeMap<usize, Rc<TypeProof>>> = const { RefCell::new(BTreeMap::new()) };
}

/// The facts that hold for all values of a type.
#[derive(Default)]
pub(crate) struct TypeProof {
    pub(crate) is_plain: bool,
    /// The variants that survive a round trip. One with `skip_deserializing` is missing.
    variants: Vec<VariantId>,
    /// Whether `migrate` runs before the type is decoded.
    pub(crate) has_migration: bool,
    /// The fields of an object that hold an untagged enum. They can change although their JSON stays.
    pub(crate) untagged_fields: Vec<&'static str>,
}

impl TypeProof {
    pub(crate) fn of<T: Serialize + DeserializeOwned>() -> Rc<Self> {
        Self::cached(|| {
            let round_trip = |json: &str| Encoding::of(&serde_json::from_slice::<T>(json.as_bytes()).ok()?, true).ok();
            Self::new(&derived_shape::<T>(), &round_trip)
        })
    }

    /// Calls `prove` once per thread.
    pub(crate) fn cached(prove: fn() -> Self) -> Rc<Self> {
        let key = prove as usize;
        if let Some(proof) = PROOFS.with_borrow(|proofs| proofs.get(&key).cloned()) {
            return proof;
        }
        // A `Default` may encode the same type again.
        PROOFS.with_borrow_mut(|proofs| proofs.insert(key, Rc::default()));
        // User code may panic on a sample, which must not end the process.
        let proved = panics::can_be_caught().then(|| polling::outside(|| catch_unwind(AssertUnwindSafe(prove)).ok()));
        let proof = Rc::new(proved.flatten().unwrap_or_default());
        PROOFS.with_borrow_mut(|proofs| proofs.insert(key, Rc::clone(&proof)));
        proof
    }

    /// `round_trip` decodes a text and encodes it with its sets.
    pub(crate) fn new(shape: &Shape, round_trip: &dyn Fn(&str) -> Option<Encoding>) -> Self {
        let mut proof = Self { is_plain: true, ..Self::default() };
        let mut all = Composition::default();
        for sample in proof.samples(shape) {
            let Some(Encoding { json, scan }) = round_trip(&sample) else {
                proof.is_plain = false;
                continue;
            };
            proof.is_plain &= is_same(&sample, &json) && !scan.composition.is_irregular;
            all.extend(&scan.composition);
        }
        Self { variants: all.variants, ..proof }
    }

    /// Returns whether a value of this composition loads as it is written.
    #[inline]
    pub(crate) fn covers(&self, value: &Composition) -> bool {
        self.is_plain && !value.is_irregular && value.variants.iter().all(|variant| self.variants.contains(variant))
    }

    /// Returns texts that together contain every variant. An opaque type has none.
    pub(crate) fn samples(&mut self, shape: &Shape) -> Vec<String> {
        let one = |json: &str| vec![json.to_owned()];
        match shape {
            Shape::Unit => one("null"),
            Shape::Bool => vec!["true".to_owned(), "false".to_owned()],
            Shape::Signed(_) | Shape::Unsigned(_) => one("1"),
            Shape::Float(_) => one("1.5"),
            Shape::Text(rust_type) => vec![format!("{:?}", sample_text(rust_type))],
            Shape::DurableMap(..) => one("{}"),
            Shape::DurableLog(_) => one("[]"),
            Shape::Option(inner) => [self.samples(inner), one("null")].concat(),
            Shape::List(inner) => self.samples(inner).iter().map(|json| format!("[{json}]")).chain(one("[]")).collect(),
            Shape::Tuple(elements) => {
                let columns: Vec<_> = elements.iter().map(|element| self.samples(element)).collect();
                rows(&columns).map(|row| format!("[{}]", row.join(","))).collect()
            }
            Shape::Map(key, value) => {
                let columns = [self.samples(key), self.samples(value)];
                let entry = |row: Vec<String>| object_text(&[member_text(row[0].trim_matches('"'), &row[1])]);
                rows(&columns).map(entry).chain(one("{}")).collect()
            }
            Shape::Struct { members, .. } => {
                let columns = members.iter().map(|member| self.member_samples(member));
                let columns: Vec<_> = columns.filter(|column| !column.is_empty()).collect();
                rows(&columns).map(|row| object_text(&row)).collect()
            }
            Shape::Enum(variants) => variants.iter().flat_map(|variant| self.variant_samples(variant)).collect(),
            Shape::Any | Shape::Recursive(_) | Shape::Opaque => {
                self.is_plain = false;
                Vec::new()
            }
        }
    }

    fn member_samples(&mut self, member: &Member) -> Vec<String> {
        let Some(name) = &member.written else { return self.samples(&Shape::Opaque) };
        self.samples(&member.shape).iter().map(|json| member_text(name, json)).collect()
    }

    fn variant_samples(&mut self, variant: &Member) -> Vec<String> {
        match &variant.written {
            Some(name) if variant.shape == Shape::Unit => vec![serde_json::Value::from(name.as_str()).to_string()],
            _ => self.member_samples(variant).into_iter().map(|member| object_text(&[member])).collect(),
        }
    }
}

/// Returns enough rows to use every text of each column. An empty column leaves no rows.
fn rows(columns: &[Vec<String>]) -> impl Iterator<Item = Vec<String>> {
    let count = columns.iter().map(Vec::len).max().unwrap_or(1);
    (0..count).filter_map(|row| columns.iter().map(|column| column.get(row).or(column.first()).cloned()).collect())
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::time::Duration;

    use abide_model::id::Millis;
    use serde::Deserialize;

    use super::*;
    use crate::json::Scan;

    #[derive(Serialize, Deserialize)]
    struct Id<T>(T);

    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Status {
        Open,
        Paid {
            at: Millis,
        },
        Split(u8, f32),
        #[serde(skip_deserializing)]
        Local,
    }

    #[derive(Serialize, Deserialize)]
    struct Line<T> {
        #[serde(alias = "article")]
        sku: Id<String>,
        status: HashMap<u32, Status>,
        more: Option<Box<T>>,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(from = "u8")]
    struct Percent(u8);

    impl From<u8> for Percent {
        fn from(number: u8) -> Self {
            Self(number.min(100))
        }
    }

    #[derive(Serialize, Deserialize)]
    struct Tree(Vec<Tree>);

    #[test]
    fn proof_covers_only_derived_types() {
        assert!(TypeProof::of::<Vec<Line<(bool, Duration)>>>().is_plain);
        assert!(TypeProof::of::<()>().is_plain);
        assert!(!TypeProof::of::<Line<Percent>>().is_plain);
        assert!(!TypeProof::of::<Id<Percent>>().is_plain);
        assert!(!TypeProof::of::<Tree>().is_plain);
        let covers = |status| TypeProof::of::<Status>().covers(&Scan::of(&status, false).composition);
        assert!(covers(Status::Split(1, 2.0)) && !covers(Status::Local));
    }
}
