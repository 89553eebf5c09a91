//! Finds the other stored forms of a key whose enums have aliases.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::panic::catch_unwind;
use std::rc::Rc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::key;
use super::order::is_plain;
use super::samples::KeySamples;

/// Maximum forms of one key that a lookup tries.
const SPELLINGS_MAX: usize = 64;

/// Each list has the name and the aliases of one variant.
type Synonyms = Vec<Vec<&'static str>>;
type SynonymCache = HashMap<fn() -> Synonyms, Rc<Synonyms>>;

thread_local! {
    static SYNONYMS: RefCell<SynonymCache> = RefCell::default();
}

pub(super) fn has_aliases<K: Serialize + DeserializeOwned>() -> bool {
    !synonyms::<K>().is_empty()
}

/// Returns the other encoded keys that decode to the same `K` as `stored`.
pub(super) fn other_spellings<K: Serialize + DeserializeOwned>(stored: &[u8]) -> Vec<Bytes> {
    let synonyms = synonyms::<K>();
    if synonyms.is_empty() {
        return Vec::new();
    }
    let spellings = key::decode(stored).map(|value| spell(&value, &synonyms)).unwrap_or_default();
    let is_same_key =
        |other: &Bytes| key::decode_as::<K>(other).is_ok_and(|it| key::encode(&it).is_ok_and(|it| it == stored));
    spellings
        .iter()
        .filter_map(|value| key::encode(value).ok())
        .filter(|other| other != stored && is_same_key(other))
        .collect()
}

fn spell(value: &Value, synonyms: &Synonyms) -> Vec<Value> {
    match value {
        Value::String(text) => {
            let others = synonyms.iter().filter(|names| names.contains(&text.as_str())).flatten();
            others.filter(|name| **name != text).map(|name| Value::from(*name)).chain([value.clone()]).collect()
        }
        Value::Array(elements) => {
            let mut arrays = vec![Vec::new()];
            for element in elements {
                let spellings = spell(element, synonyms);
                let extend = |start: &Vec<Value>, next: &Value| [start.as_slice(), std::slice::from_ref(next)].concat();
                let longer = arrays.iter().flat_map(|start| spellings.iter().map(move |next| extend(start, next)));
                arrays = longer.take(SPELLINGS_MAX).collect();
            }
            arrays.into_iter().map(Value::Array).collect()
        }
        _ => vec![value.clone()],
    }
}

fn synonyms<K: Serialize + DeserializeOwned>() -> Rc<Synonyms> {
    let compute: fn() -> Synonyms = compute::<K>;
    SYNONYMS.with_borrow(|known| known.get(&compute).cloned()).unwrap_or_else(|| {
        let synonyms = Rc::new(compute());
        SYNONYMS.with_borrow_mut(|known| known.insert(compute, Rc::clone(&synonyms)));
        synonyms
    })
}

fn compute<K: Serialize + DeserializeOwned>() -> Synonyms {
    // A type may panic on a value that its program never creates.
    let sample = || catch_unwind(KeySamples::<K>::new).ok().flatten();
    let Some(samples) = (!is_plain::<K>()).then(sample).flatten() else { return Synonyms::new() };
    let mut synonyms = Synonyms::new();
    for choice in samples.choices {
        let mut names = BTreeMap::<Bytes, Vec<_>>::new();
        for sample in choice.samples {
            if let (Some(name), Ok(stored)) = (sample.variant, key::encode(&sample.key)) {
                names.entry(stored).or_default().push(name);
            }
        }
        synonyms.extend(names.into_values().filter(|names| names.len() > 1));
    }
    synonyms
}
