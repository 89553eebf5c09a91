//! Passes the provided values to the bound code, and finds those that are missing.

use std::any::{TypeId, type_name};
use std::collections::BTreeSet;

use super::Catalog;
use crate::provided::{ProvidedField, ProvidedValues};

#[derive(Clone, Default)]
pub(super) struct Dependencies {
    values: ProvidedValues,
    /// The types of test doubles, with their names. A bound type must use each of them.
    doubles: Vec<(TypeId, &'static str)>,
}

impl Dependencies {
    pub(super) fn provide<T: Send + Sync + 'static>(&mut self, value: T) {
        self.values.insert(value);
    }

    pub(super) fn provide_double<T: Send + Sync + 'static>(&mut self, value: T) {
        self.provide(value);
        self.doubles.push((TypeId::of::<T>(), type_name::<T>()));
    }

    /// Passes the values to the current and the kept code. Describes all missing values, or else an unused double.
    pub(super) fn supply(&self, catalog: &mut Catalog) -> Option<String> {
        let mut missing = BTreeSet::new();
        let mut fields: Vec<ProvidedField> = Vec::new();
        for code in catalog.services.values_mut().chain(catalog.kept.values_mut()) {
            let needed = code.provided_fields();
            let lacking = needed.iter().filter(|field| !self.values.has(field));
            missing.extend(lacking.map(|field| field.describe_missing(&code.descriptor().name)));
            fields.extend(needed);

            if let Some(supplied) = code.with_provided(&self.values) {
                *code = supplied;
            }
        }
        if !missing.is_empty() {
            return Some(Vec::from_iter(missing).join(". "));
        }

        // `provide(Arc::new(Fake))` adds an `Arc<Fake>`, and the test would reach the real `Arc<dyn Provider>`.
        let is_used = |double: TypeId| fields.iter().any(|field| field.value_type() == double);
        let (_, unused) = self.doubles.iter().find(|(double, _)| !is_used(*double))?;
        let used: BTreeSet<_> = fields.iter().map(|field| field.value_type_name()).collect();
        Some(format!(
            "the test provides a `{unused}`, which no bound type uses; name the field's type, as in \
             `provide::<Arc<dyn Trait>>(…)`. The fields have the types {used:?}"
        ))
    }
}
