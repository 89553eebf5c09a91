//! The objects in a shard's memory, by name and by their last use.
//!
//! Freeing thousands of objects at once would stall the thread for tens of milliseconds. An activation therefore evicts
//! only as many as it must, and a sweep works in chunks.
//!
//! A use does not touch the order. An object moves to its right place only when it reaches the front.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

/// Pause between searches for an idle object while nearly all are busy.
const CROWDED_TIME: Duration = Duration::from_millis(100);
/// Objects that one chunk of a sweep visits. Freeing them takes about a millisecond.
const CHUNK_VISITS_MAX: usize = 128;

pub(super) trait Resident {
    /// Returns the time of last use, if the object may leave memory.
    fn idle_since(&self) -> Option<Instant>;
}

pub(super) struct Residents<T> {
    /// By service, then by key.
    by_name: BTreeMap<Rc<str>, HashMap<Rc<str>, T>>,
    by_use: BTreeMap<UsePosition, ResidentName>,
    /// The number of positions given out so far.
    positions: u64,
    crowded_until: Option<Instant>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct UsePosition {
    /// A time at which the object was in use. It may have been used again since.
    used_at: Instant,
    number: u64,
}

struct ResidentName {
    service: Rc<str>,
    key: Rc<str>,
}

pub(super) struct SweptChunk {
    pub(super) dropped: usize,
    /// Whether a further chunk may drop more.
    pub(super) has_more: bool,
}

impl<T: Resident> Residents<T> {
    pub(super) fn new() -> Self {
        Self { by_name: BTreeMap::new(), by_use: BTreeMap::new(), positions: 0, crowded_until: None }
    }

    pub(super) fn len(&self) -> usize {
        self.by_use.len()
    }

    pub(super) fn get(&self, service: &str, key: &str) -> Option<&T> {
        self.by_name.get(service)?.get(key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.by_name.values().flat_map(HashMap::values)
    }

    /// Returns the objects with selected keys. They are sorted by name to keep simulations deterministic.
    pub(super) fn sorted(&self, selects: impl Fn(&str) -> bool) -> impl Iterator<Item = &T> {
        let mut selected = Vec::new();
        for objects in self.by_name.values() {
            selected.extend(objects.iter().filter(|(key, _)| selects(key)));
        }
        // The sort is stable, so equal keys stay in the order of their services.
        selected.sort_by_key(|(key, _)| *key);
        selected.into_iter().map(|(_, object)| object)
    }

    /// Adds an object, or replaces the one of that name.
    pub(super) fn insert(&mut self, service: &str, key: &str, object: T, now: Instant) -> &T {
        let service = self.by_name.get_key_value(service).map_or_else(|| service.into(), |(name, _)| Rc::clone(name));
        let key: Rc<str> = key.into();
        if self.get(&service, &key).is_none() {
            self.place(ResidentName { service: Rc::clone(&service), key: Rc::clone(&key) }, now);
        }
        self.by_name.entry(service).or_default().entry(key).insert_entry(object).into_mut()
    }

    /// Drops the least recently used idle objects while `is_full` holds for the number of objects. Returns how many.
    pub(super) fn evict(&mut self, now: Instant, is_full: impl Fn(usize) -> bool) -> usize {
        if self.crowded_until.is_some_and(|until| now < until) {
            return 0;
        }
        self.drop_oldest(now, usize::MAX, |len, _| is_full(len)).dropped
    }

    /// Drops a chunk of the idle objects, oldest first, while `is_due` holds for the time since their last use.
    pub(super) fn sweep(&mut self, now: Instant, is_due: impl Fn(Duration) -> bool) -> SweptChunk {
        self.drop_oldest(now, CHUNK_VISITS_MAX, |_, used_at| is_due(now.duration_since(used_at)))
    }

    /// Drops idle objects while `proceeds` holds for the number of objects and the oldest use.
    fn drop_oldest(
        &mut self,
        now: Instant,
        visits_max: usize,
        proceeds: impl Fn(usize, Instant) -> bool,
    ) -> SweptChunk {
        let mut visits = 0;
        let before = self.len();
        let mut dropped = 0;
        let mut busy = Vec::new();
        while visits < visits_max
            && let Some(oldest) = self.by_use.first_entry()
            && proceeds(before - dropped, oldest.key().used_at)
        {
            visits += 1;
            let (position, name) = oldest.remove_entry();
            let objects = self.by_name.get_mut(&name.service).expect("both maps have the same objects");
            match objects[&name.key].idle_since() {
                None => busy.push(name),
                Some(used_at) if used_at > position.used_at => self.place(name, used_at),
                Some(_) => {
                    objects.remove(&name.key);
                    dropped += 1;
                }
            }
        }
        if before - busy.len() < before / 8 {
            self.crowded_until = Some(now + CROWDED_TIME);
        }
        let has_more = visits == visits_max && busy.len() < visits;
        for name in busy {
            self.place(name, now);
        }
        SweptChunk { dropped, has_more }
    }

    fn place(&mut self, name: ResidentName, used_at: Instant) {
        self.positions += 1;
        self.by_use.insert(UsePosition { used_at, number: self.positions }, name);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    struct CountedObject {
        number: u32,
        idle_since: Cell<Option<Instant>>,
        visits: Cell<usize>,
    }

    impl Resident for CountedObject {
        fn idle_since(&self) -> Option<Instant> {
            self.visits.set(self.visits.get() + 1);
            self.idle_since.get()
        }
    }

    /// Returns objects that were used one second after another.
    fn filled(start: Instant, count: u32) -> Residents<CountedObject> {
        let mut residents = Residents::new();
        for number in 0..count {
            let now = start + number * SECOND;
            let object = CountedObject { number, idle_since: Cell::new(Some(now)), visits: Cell::new(0) };
            residents.insert("Order", &number.to_string(), object, now);
        }
        residents
    }

    fn numbers(residents: &Residents<CountedObject>) -> Vec<u32> {
        residents.sorted(|_| true).map(|object| object.number).collect()
    }

    fn visits(residents: &Residents<CountedObject>) -> usize {
        residents.iter().map(|object| object.visits.get()).sum()
    }

    #[test]
    fn eviction_at_the_limit_visits_only_the_dropped_object() {
        let start = Instant::now();
        let mut residents = filled(start, 1_000);
        assert_eq!(residents.evict(start + 1_000 * SECOND, |len| len >= 1_000), 1);
        assert_eq!(visits(&residents), 0);
    }

    #[test]
    fn eviction_of_the_oldest_skips_busy_and_reused_objects() {
        let start = Instant::now();
        let mut residents = filled(start, 5);
        residents.get("Order", "0").unwrap().idle_since.set(None);
        residents.get("Order", "1").unwrap().idle_since.set(Some(start + 6 * SECOND));
        residents.evict(start + 7 * SECOND, |len| len > 3);
        assert_eq!(numbers(&residents), [0, 1, 4]);
        residents.evict(start + 7 * SECOND, |_| true);
        assert_eq!(numbers(&residents), [0]);
    }

    #[test]
    fn eviction_among_busy_objects_pauses_and_resumes() {
        let start = Instant::now();
        let mut residents = filled(start, 100);
        let now = start + 100 * SECOND;
        residents.iter().for_each(|object| object.idle_since.set(None));
        assert_eq!(residents.evict(now, |_| true), 0);
        assert_eq!(residents.evict(now, |_| true), 0);
        assert_eq!(visits(&residents), 100);
        residents.iter().for_each(|object| object.idle_since.set(Some(now)));
        assert_eq!(residents.evict(now + CROWDED_TIME, |len| len > 10), 90);
    }

    #[test]
    fn sweep_in_chunks_keeps_reused_objects() {
        let start = Instant::now();
        let mut residents = filled(start, 300);
        let now = start + 400 * SECOND;
        residents.iter().filter(|object| object.number < 200).for_each(|object| object.idle_since.set(Some(now)));
        let chunks = [(); 3].map(|()| residents.sweep(now, |idle| idle >= SECOND));
        assert_eq!(chunks.map(|chunk| (chunk.dropped, chunk.has_more)), [(0, true), (56, true), (44, false)]);
        assert_eq!(numbers(&residents).into_iter().max(), Some(199));
    }

    #[test]
    fn sweep_among_busy_objects_ends() {
        let start = Instant::now();
        let mut residents = filled(start, 300);
        residents.iter().for_each(|object| object.idle_since.set(None));
        assert!(!residents.sweep(start + 400 * SECOND, |_| true).has_more);
    }
}
