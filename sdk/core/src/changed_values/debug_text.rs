//! Compares two values by their `Debug` texts, which name the variants that serde hides.

use std::collections::BTreeMap;
use std::fmt::Debug;

/// Returns the names of two variants, if the first value has the one where the second has the other.
///
/// Both must have the same content. That excludes caches and secrets, whose content changes too.
pub(super) fn renamed_variant(values: [&dyn Debug; 2]) -> Option<[String; 2]> {
    let [written, read] = values.map(|value| format!("{value:?}"));
    if written == read {
        return None;
    }
    // Counts ignore the order of hash maps.
    let mut surplus = BTreeMap::<&str, BTreeMap<&str, isize>>::new();
    for (text, change) in [(&written, 1), (&read, -1)] {
        for (name, content) in named_values(text) {
            *surplus.entry(content).or_default().entry(name).or_default() += change;
        }
    }
    surplus.values().find_map(|names| {
        let name = |sign| names.iter().find(|(_, count)| count.signum() == sign).map(|(name, _)| (*name).to_owned());
        Some([name(1)?, name(-1)?])
    })
}

/// Returns each `Name(content)` and `Name { content }` in `text`.
fn named_values(text: &str) -> Vec<(&str, &str)> {
    let mut values = Vec::new();
    let mut open = Vec::new();
    let mut quote = None;
    let mut bytes = text.bytes().enumerate();
    while let Some((offset, byte)) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            _ if quote.is_some() => quote = quote.filter(|quote| *quote != byte),
            b'"' | b'\'' => quote = Some(byte),
            b'(' | b'{' => open.push(offset),
            b')' | b'}' => {
                let Some(start) = open.pop() else { continue };
                let mut words =
                    text[..start].trim_end().rsplit(|letter: char| !letter.is_alphanumeric() && letter != '_');
                let name = words.next().filter(|name| name.starts_with(char::is_uppercase));
                values.extend(name.map(|name| (name, &text[start..=offset])));
            }
            _ => {}
        }
    }
    values
}
