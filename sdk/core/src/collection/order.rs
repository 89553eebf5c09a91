//! Relates the `Ord` of a key type to the order of its stored keys.
//!
//! Serde does not show an order, so this module compares samples of the type. The cursors check the result against each
//! key that they read.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::panic::catch_unwind;
use std::sync::{Mutex, PoisonError};

use abide_model::error::STATE_MISMATCH;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::key;
use super::samples::KeySamples;
use super::spellings::has_aliases;

/// The types that sort like their JSON, also in tuples and arrays.
const PLAIN_TYPES: &str = "bool char str u8 u16 u32 u64 u128 usize i8 i16 i32 i64 i128 isize \
    alloc::string::String alloc::vec::Vec alloc::boxed::Box core::option::Option abide_model::id::Millis";

/// Any two values are in ascending or descending order, so they show nothing.
const SCALAR_SAMPLES_MIN: usize = 3;

thread_local! {
    /// The key is the function that computes the order, because a key type need not be `'static`.
    static ORDERS: RefCell<HashMap<fn() -> KeyOrder, KeyOrder>> = RefCell::default();
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyOrder {
    /// The type is known to sort like its stored keys.
    Plain,
    /// All samples sort like their stored keys.
    Stored,
    Grouped(Grouping),
}

/// Keys that share their first elements form a group. The groups are stored in order, but their keys need a sort.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grouping {
    /// The number of shared elements. With 0, the whole map is one group.
    pub(super) elements: usize,
    /// Whether the groups are stored in descending order.
    pub(super) is_reversed: bool,
}

impl KeyOrder {
    /// Runs user code at a thread's first call.
    pub(super) fn of<K: Ord + Serialize + DeserializeOwned>() -> Self {
        let compute: fn() -> Self = Self::compute::<K>;
        ORDERS.with_borrow(|orders| orders.get(&compute).copied()).unwrap_or_else(|| {
            let order = compute();
            ORDERS.with_borrow_mut(|orders| orders.insert(compute, order));
            order
        })
    }

    fn compute<K: Ord + Serialize + DeserializeOwned>() -> Self {
        if is_plain::<K>() {
            return Self::Plain;
        }
        // A type may panic on a value that its program never creates.
        let sampled = catch_unwind(Self::from_samples::<K>).ok().flatten();
        sampled
            .unwrap_or_else(|| Self::Grouped(Grouping { elements: leading_plain_elements::<K>(), is_reversed: false }))
    }

    fn from_samples<K: Ord + Serialize + DeserializeOwned>() -> Option<Self> {
        // A key that is stored under an alias sorts elsewhere.
        if has_aliases::<K>() {
            return None;
        }
        let mut keys = BTreeMap::new();
        for choice in KeySamples::<K>::new()?.choices {
            let encoded = choice.samples.into_iter().filter_map(|it| Some((key::encode(&it.key).ok()?, it.key)));
            let encoded: BTreeMap<Bytes, K> = encoded.collect();
            if choice.is_scalar && encoded.len() < SCALAR_SAMPLES_MIN {
                return None;
            }
            keys.extend(encoded);
        }
        Some(Self::from_directions(&directions(&Vec::from_iter(keys))))
    }

    fn from_directions(directions: &BTreeMap<usize, Direction>) -> Self {
        let first = directions.values().next().copied().unwrap_or(Direction::Ascending);
        let differs = |direction: Direction| direction != first || direction == Direction::Mixed;
        let end = directions.iter().find(|(_, direction)| differs(**direction)).map(|(element, _)| *element);
        if end.is_none() && first == Direction::Ascending {
            return Self::Stored;
        }
        Self::Grouped(Grouping { elements: end.unwrap_or(usize::MAX), is_reversed: first == Direction::Descending })
    }
}

/// The `Ord` of keys whose stored forms ascend.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Ascending,
    Descending,
    Mixed,
}

/// Returns the direction of the pairs of `keys` that first differ in each element. `keys` are in stored order.
fn directions<K: Ord>(keys: &[(Bytes, K)]) -> BTreeMap<usize, Direction> {
    let mut directions = BTreeMap::new();
    for (place, (stored, key)) in keys.iter().enumerate() {
        let ends = key::element_ends(stored);
        for (later_stored, later) in &keys[place + 1..] {
            let element = ends.iter().take_while(|end| later_stored.starts_with(&stored[..**end])).count();
            let seen = match key.cmp(later) {
                std::cmp::Ordering::Less => Direction::Ascending,
                std::cmp::Ordering::Greater => Direction::Descending,
                std::cmp::Ordering::Equal => Direction::Mixed,
            };
            let direction = directions.entry(element).or_insert(seen);
            if *direction != seen {
                *direction = Direction::Mixed;
            }
        }
    }
    directions
}

/// Returns whether `K` consists of [`PLAIN_TYPES`]. A wrong `false` only costs time.
pub(super) fn is_plain<K: ?Sized>() -> bool {
    is_plain_name(std::any::type_name::<K>())
}

fn is_plain_name(type_name: &str) -> bool {
    let words = type_name.split(|letter: char| !letter.is_alphanumeric() && !"_:".contains(letter));
    let mut names = words.filter(|word| word.starts_with(|letter: char| !letter.is_ascii_digit()));
    names.all(|name| PLAIN_TYPES.split_whitespace().any(|plain| plain == name))
}

/// Returns the number of plain elements at the start of `K`, or 0 if it is not a tuple.
fn leading_plain_elements<K>() -> usize {
    let Some(elements) = std::any::type_name::<K>().strip_prefix('(') else { return 0 };
    let mut depth = 0;
    let ends_element = |letter: char| {
        depth += i32::from("(<[".contains(letter)) - i32::from(")>]".contains(letter));
        letter == ',' && depth == 0
    };
    elements.split(ends_element).take_while(|element| is_plain_name(element)).count()
}

/// Warns once per process and type that a range reads the whole map.
pub(super) fn warn_of_whole_sort<K>() {
    static WARNED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let key = std::any::type_name::<K>();
    if WARNED.lock().unwrap_or_else(PoisonError::into_inner).insert(key) {
        tracing::warn!(
            key,
            "each range of this map reads all entries, because its key may not sort like its JSON; for a large map, use \
             another key or `Map::stored_order`"
        );
    }
}

/// Reports that stored keys contradict the order of the samples.
pub(super) fn disorder<K>(stored: &[u8]) -> ! {
    panic!(
        "{STATE_MISMATCH}: the `Ord` of `{}` does not sort like its JSON at {}; derive `Ord`, or use `Map::stored_order`",
        std::any::type_name::<K>(),
        super::handle::some_key(stored)
    )
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
    use std::path::PathBuf;

    use abide_model::id::Millis;
    use serde::Deserialize;

    use super::*;

    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct Name(String);

    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    enum Fruit {
        Apple,
        Pear,
    }

    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    enum Size {
        Small,
        Medium,
        Tall,
    }

    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(from = "String")]
    struct Strict(String);

    impl From<String> for Strict {
        fn from(text: String) -> Self {
            Self(text.strip_prefix("id_").unwrap().to_owned())
        }
    }

    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct Nested(Vec<Nested>);

    fn grouped(elements: usize, is_reversed: bool) -> KeyOrder {
        KeyOrder::Grouped(Grouping { elements, is_reversed })
    }

    #[test]
    fn type_that_sorts_like_its_json_needs_no_sort() {
        assert_eq!(KeyOrder::of::<(String, Option<i64>, [u8; 16], Vec<bool>)>(), KeyOrder::Plain);
        assert_eq!(KeyOrder::of::<(Name, Millis, Fruit, Option<Name>, Vec<Name>, bool, ())>(), KeyOrder::Stored);
    }

    #[test]
    fn type_with_ordered_first_elements_is_sorted_in_groups() {
        assert_eq!(KeyOrder::of::<Reverse<(u64, Name)>>(), grouped(usize::MAX, true));
        assert_eq!(KeyOrder::of::<(Reverse<u64>, String)>(), grouped(1, true));
        assert_eq!(KeyOrder::of::<(String, u8, Reverse<Millis>)>(), grouped(2, false));
        assert_eq!(KeyOrder::of::<(Name, Size, u64)>(), grouped(1, false));
    }

    #[test]
    fn tuple_without_samples_is_grouped_by_its_plain_start() {
        #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        enum Renamed {
            #[serde(alias = "Old")]
            New,
        }

        assert_eq!(KeyOrder::of::<(Millis, Strict)>(), grouped(1, false));
        assert_eq!(KeyOrder::of::<((u8, String), [u8; 2], Renamed, u8)>(), grouped(2, false));
        assert_eq!(KeyOrder::of::<((u8, Strict), u8)>(), grouped(0, false));
    }

    #[test]
    fn type_with_another_or_unknown_order_is_sorted_whole() {
        let orders = [
            KeyOrder::of::<Size>(),
            KeyOrder::of::<IpAddr>(),
            KeyOrder::of::<Ipv4Addr>(),
            KeyOrder::of::<Ipv6Addr>(),
            KeyOrder::of::<SocketAddr>(),
            KeyOrder::of::<PathBuf>(),
            KeyOrder::of::<Option<Reverse<u8>>>(),
            KeyOrder::of::<Vec<Reverse<u8>>>(),
            KeyOrder::of::<Strict>(),
            KeyOrder::of::<Nested>(),
        ];
        assert_eq!(orders, [grouped(0, false); 10]);
    }
}
