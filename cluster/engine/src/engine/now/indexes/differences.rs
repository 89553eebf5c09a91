//! Describes how a version of an index differs from the current one.

use abide_api::IndexColumn;
use abide_model::index::{IndexDefinition, IndexField};

/// Returns one phrase for each difference. The phrases describe `version`.
pub(super) fn differences(version: &IndexDefinition, current: &IndexDefinition) -> Vec<String> {
    let mut found = Vec::new();
    if version.field_names() != current.field_names() {
        found.push("other fields".to_owned());
    }
    for field in &version.fields {
        if let Some(other) = current.fields.iter().find(|other| other.name == field.name) {
            found.extend(of_field(field, other).iter().map(|phrase| format!("{} {phrase}", field.name)));
        }
    }
    if version.is_counted != current.is_counted {
        found.push(if version.is_counted { "counted" } else { "not counted" }.to_owned());
    }
    if version.is_unique != current.is_unique {
        found.push(if version.is_unique { "unique" } else { "not unique" }.to_owned());
    }
    if found.is_empty() && version != current {
        found.push("other options".to_owned());
    }
    found
}

fn of_field(field: &IndexField, current: &IndexField) -> Vec<String> {
    let column = IndexColumn::from(field);
    if field.kind != current.kind {
        return vec![format!("has the kind {}", column.kind)];
    }
    let names = column.variants;
    let current_names = IndexColumn::from(current).variants;
    let extra = names.iter().filter(|name| !current_names.contains(name)).map(|name| format!("has {name}"));
    let lacking = current_names.iter().filter(|name| !names.contains(name)).map(|name| format!("lacks {name}"));
    let mut found: Vec<_> = extra.chain(lacking).collect();
    if found.is_empty() && field.variants != current.variants {
        found.push(if names == current_names { "has other aliases" } else { "has another order" }.to_owned());
    }
    if field.is_required != current.is_required {
        found.push(if field.is_required { "is not optional" } else { "is optional" }.to_owned());
    }
    if current.has_lenient_times && !field.has_lenient_times {
        found.push("reads fewer formats of times".to_owned());
    }
    if field.default != current.default {
        found.push(format!("has the default {}", field.default));
    }
    found
}

#[cfg(test)]
mod tests {
    use abide_model::index::{IndexVariant, ValueKind};

    use super::*;

    #[test]
    fn changed_field_has_a_phrase_for_its_change() {
        let variants = ["A", "B"].map(|name| IndexVariant { spellings: vec![name.into()] }).into();
        let current = IndexField { variants, ..IndexField::new("stage", ValueKind::Enum) };
        let described = |change: fn(&mut IndexField)| {
            let mut field = current.clone();
            change(&mut field);
            of_field(&field, &current).join(", ")
        };
        assert_eq!(described(|_| {}), "");
        assert_eq!(described(|field| field.set_kind(ValueKind::Text)), "has the kind text");
        assert_eq!(described(|field| field.variants[0].spellings[0].push('2')), "has A2, lacks A");
        assert_eq!(described(|field| field.variants[0].spellings.push("C".into())), "has other aliases");
        assert_eq!(described(|field| field.variants.reverse()), "has another order");
        assert_eq!(described(|field| field.is_required = true), "is not optional");
        assert_eq!(described(|field| field.default = "B".into()), "has the default B");
    }
}
