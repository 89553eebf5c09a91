//! Passes the provided values to the bound code, and finds those that are missing, repeated or unused.

use std::any::{TypeId, type_name};
use std::collections::BTreeSet;

use super::Catalog;
use crate::provided::{ProvidedField, ProvidedValues};

#[derive(Clone, Default)]
pub(super) struct Dependencies {
    values: ProvidedValues,
    /// The types that a field must receive, with their names. An unused value is usually meant for a field that gets
    /// another one: `provide(Arc::new(Fake))` adds an `Arc<Fake>`, and leaves the real `Arc<dyn Bank>` in place.
    required: Vec<(TypeId, &'static str)>,
    /// The first type that the program has provided twice.
    repeated: Option<&'static str>,
}

impl Dependencies {
    pub(super) fn provide<T: Send + Sync + 'static>(&mut self, value: T) {
        if self.values.has(TypeId::of::<T>()) {
            self.repeated.get_or_insert(type_name::<T>());
        }
        self.replace(value, true);
    }

    pub(super) fn replace<T: Send + Sync + 'static>(&mut self, value: T, needs_field: bool) {
        self.values.insert(value);
        if needs_field {
            self.required.push((TypeId::of::<T>(), type_name::<T>()));
        }
    }

    /// Passes the values to the current and the kept code. Describes all missing values, or else one that no field would
    /// receive.
    pub(super) fn supply(&self, catalog: &mut Catalog) -> Option<String> {
        let mut missing = BTreeSet::new();
        let mut fields: Vec<ProvidedField> = Vec::new();
        for code in catalog.services.values_mut().chain(catalog.kept.values_mut()) {
            let needed = code.provided_fields();
            let lacking = needed.iter().filter(|field| !self.values.has(field.value_type()));
            missing.extend(lacking.map(|field| field.describe_missing(&code.descriptor().name)));
            fields.extend(needed);

            if let Some(supplied) = code.with_provided(&self.values) {
                *code = supplied;
            }
        }
        if !missing.is_empty() {
            return Some(Vec::from_iter(missing).join(". "));
        }

        if let Some(repeated) = self.repeated {
            return Some(format!(
                "`provide` got two values of type `{repeated}`, but fields select their value by its type; wrap each in \
                 a type of its own, as in `struct Replica(Pool)`"
            ));
        }

        let is_used = |value: TypeId| fields.iter().any(|field| field.value_type() == value);
        let (_, unused) = self.required.iter().find(|(value, _)| !is_used(*value))?;
        let used: BTreeSet<_> = fields.iter().map(|field| field.value_type_name()).collect();
        Some(format!(
            "`provide` got a `{unused}`, which no bound type uses; remove the call, or name the field's type, as in \
             `provide::<Arc<dyn Trait>>(…)`. The fields have the types {used:?}"
        ))
    }
}
