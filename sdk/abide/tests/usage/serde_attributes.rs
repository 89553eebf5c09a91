//! With any serde attribute, handlers get the value that the JSON loads as. A value is refused if it cannot load, or
//! would change its meaning.
//!
//! Seeded random handlers write samples, once without reloads and once with them. A model compares the values by
//! `Debug`, because serde cannot show its own losses.

mod fields;
mod functions;
mod handlers;
mod nested;
mod property;
mod sample;
mod variants;

use property::check;

#[test]
fn names_at_the_top_level_load_or_are_refused() {
    check::<fields::Named>();
    check::<fields::TwoNames>();
}

#[test]
fn skipped_fields_at_the_top_level_load_or_are_refused() {
    check::<fields::Omitting>();
    check::<fields::Unread>();
}

#[test]
fn flattened_fields_at_the_top_level_load_or_are_refused() {
    check::<fields::Flattened>();
    check::<fields::Transparent>();
}

#[test]
fn user_functions_at_the_top_level_load_or_are_refused() {
    check::<functions::FieldFunctions>();
    check::<functions::ConvertedFrom>();
    check::<functions::TriedFrom>();
    check::<functions::Remote>();
}

#[test]
fn plain_types_in_every_place_load_or_are_refused() {
    check::<nested::PlainHolder>();
}

#[test]
fn opaque_types_in_every_place_load_or_are_refused() {
    check::<nested::OpaqueHolder>();
}

#[test]
fn ambiguous_variants_in_every_place_load_or_are_refused() {
    check::<nested::AmbiguousHolder>();
}
