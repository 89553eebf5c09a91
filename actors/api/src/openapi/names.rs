//! Chooses names that stay distinct in generated code, which changes their case and punctuation.

use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct GeneratedNames(BTreeSet<String>);

impl GeneratedNames {
    pub(super) fn is_taken(&self, name: &str) -> bool {
        self.0.contains(&essence(name))
    }

    /// Returns `wanted`, with a number if it is taken.
    pub(super) fn take(&mut self, wanted: &str) -> String {
        let mut name = wanted.to_owned();
        let mut number = 1;
        while !self.0.insert(essence(&name)) {
            number += 1;
            name = format!("{wanted}{number}");
        }
        name
    }
}

fn essence(name: &str) -> String {
    pascal_case(name).to_ascii_lowercase()
}

/// Joins the words of `text`. It keeps only ASCII, as the names of components must.
pub(super) fn pascal_case(text: &str) -> String {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.map(|word| word[..1].to_ascii_uppercase() + &word[1..]).collect()
}
