//! Finds the iterators of `HashMap` and `HashSet` that the macros could not sort, by the names of their types.

use std::any::type_name;

use abide_model::protocol::Failure;

use super::scope;

const HASH_MODULE: &str = "std::collections::hash::";
const ADAPTER_MODULE: &str = "core::iter::adapters::";

/// The adapters whose items do not depend on their position.
const ITEMWISE_ADAPTERS: &[&str] = &["Cloned", "Copied", "Filter", "FilterMap", "Fuse", "Inspect", "Map"];

/// The modules of the iterators whose first type argument is the type of their items, apart from a reference.
const SEQUENCE_MODULES: &[&str] =
    &["alloc::vec::into_iter::", "core::array::iter::", "core::option::", "core::slice::iter::"];

/// The origin of the order of an iterator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ItemOrder {
    /// The name shows no hash table.
    Fixed,
    /// Every attempt gets the same items, so sorting them suffices.
    Shuffled,
    /// Sorting cannot help, as after `enumerate` or `take`.
    Unrepeatable,
}

impl ItemOrder {
    /// Returns the order of the iterator with this [`type_name`].
    pub(crate) fn of(name: &str) -> Self {
        if !name.contains(HASH_MODULE) {
            return Self::Fixed;
        }
        if let Some(borrowed) = name.strip_prefix("&mut ") {
            // A sort would consume items that the owner still expects.
            return Self::unrepeatable_if(Self::of(borrowed) != Self::Fixed);
        }
        let Some((path, arguments)) = name.trim_start_matches('&').split_once('<') else { return Self::Fixed };
        let type_ident = path.rsplit("::").next().unwrap_or(path);
        if path.starts_with(HASH_MODULE) {
            return if type_ident == "ExtractIf" { Self::Unrepeatable } else { Self::Shuffled };
        }
        if path.ends_with("::hash_order::flattened::SortedTables") {
            // Each table is sorted, so only the order of the tables matters.
            let tables = first_type_argument(name).and_then(first_type_argument);
            return Self::unrepeatable_if(tables.is_some_and(|tables| Self::of(tables) != Self::Fixed));
        }
        if !path.starts_with(ADAPTER_MODULE) && path != "alloc::boxed::Box" {
            return Self::Fixed;
        }
        let mut sources = type_arguments(arguments).into_iter().map(Self::of);
        match type_ident {
            "Flatten" if first_type_argument(name).is_some_and(yields_tables) => Self::Unrepeatable,
            "Chain" | "FlatMap" | "Zip" => Self::unrepeatable_if(sources.take(2).any(|order| order != Self::Fixed)),
            _ if type_ident == "Box" || ITEMWISE_ADAPTERS.contains(&type_ident) => {
                sources.next().unwrap_or(Self::Fixed)
            }
            _ => Self::unrepeatable_if(sources.next().is_some_and(|order| order != Self::Fixed)),
        }
    }

    fn unrepeatable_if(is_hashed: bool) -> Self {
        if is_hashed { Self::Unrepeatable } else { Self::Fixed }
    }
}

/// Returns whether the name of an iterator shows that its items are hash tables, or their iterators.
fn yields_tables(name: &str) -> bool {
    let is_sequence = SEQUENCE_MODULES.iter().any(|module| name.starts_with(module));
    is_sequence && first_type_argument(name).is_some_and(|item| ItemOrder::of(item) != ItemOrder::Fixed)
}

fn first_type_argument(name: &str) -> Option<&str> {
    let (_, arguments) = name.split_once('<')?;
    type_arguments(arguments).first().copied()
}

/// Splits the text after the `<` of a type's name, and omits lifetimes.
fn type_arguments(text: &str) -> Vec<&str> {
    let mut arguments = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    for (place, character) in text.char_indices() {
        match character {
            '>' if text[..place].ends_with('-') => {}
            ',' | '>' if depth == 0 => {
                arguments.push(text[start..place].trim());
                start = place + 1;
            }
            '<' | '(' | '[' => depth += 1,
            '>' | ')' | ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    arguments.retain(|argument| !argument.starts_with('\''));
    arguments
}

/// Returns whether an iterator with this `size_hint` can have more than one order.
pub(crate) fn may_have_several((_, most): (usize, Option<usize>)) -> bool {
    most.is_none_or(|most| most > 1)
}

/// Returns whether the code on this thread sorts its hash tables.
pub(crate) fn sorts_hash_tables() -> bool {
    scope::current().is_none_or(|replay| replay.borrow_mut().sorts_hash_tables())
}

/// Fails the attempt if `operations` come in the order of a hash table.
pub(crate) fn check_operations<I: Iterator>(operations: &I) {
    if may_have_several(operations.size_hint()) {
        check_type(type_name::<I>());
    }
}

/// Fails the attempt if the iterator with this [`type_name`] has the order of a hash table. No further step starts.
pub(crate) fn check_type(name: &str) {
    if ItemOrder::of(name) == ItemOrder::Fixed {
        return;
    }
    let Some(replay) = scope::journaling() else { return };
    let mut replay = replay.borrow_mut();
    if replay.sorts_hash_tables() {
        let message = format!(
            "the flow starts operations in the order of a `HashMap` or `HashSet`, so a retry would repeat some and \
             skip others: iterate over the collection in the handler or in an `#[abide::helper]`, or use a `BTreeMap` \
             or `BTreeSet`. The iterator is `{name}`"
        );
        replay.fail(Failure::new(500, message), None);
    }
}

#[cfg(test)]
mod tests {
    use std::any::type_name_of_val;
    use std::collections::{HashMap, HashSet};

    use super::ItemOrder::{self, Fixed, Shuffled, Unrepeatable};

    fn order(iterator: impl Iterator) -> ItemOrder {
        ItemOrder::of(type_name_of_val(&iterator))
    }

    #[test]
    fn hash_iterator_is_found_through_adapters() {
        let map = HashMap::<(u8, u8), fn(u8) -> u8>::new();
        let sets = [HashSet::<u8>::new()];
        assert_eq!(order(map.iter()), Shuffled);
        assert_eq!(order(Box::new(map.keys().copied().filter(|key| key.0 > 1))), Shuffled);
        assert_eq!(order(map.keys().enumerate().map(|(place, _)| place + 1)), Unrepeatable);
        assert_eq!(order(map.keys().by_ref()), Unrepeatable);
        assert_eq!(order((0..3).zip(&map)), Unrepeatable);
        assert_eq!(order(sets.iter().flatten()), Unrepeatable);
        assert_eq!(order(sets.iter().flat_map(|set| set.iter().copied())), Unrepeatable);
    }

    #[test]
    fn hash_table_as_an_item_leaves_the_order_fixed() {
        let sets = vec![HashSet::<u8>::new()];
        assert_eq!(order(sets.iter().enumerate()), Fixed);
        assert_eq!(order(std::iter::once(sets[0].iter()).map(Iterator::count)), Fixed);
        assert_eq!(order([Some(&sets[0])].iter().flatten()), Fixed);
        assert_eq!(order((0..3).zip(sets)), Fixed);
    }
}
