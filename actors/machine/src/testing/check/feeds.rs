//! Compares the tables of feeds with each other, and with the objects and entries.

use std::collections::BTreeSet;

use abide_model::feed::{FeedPhase, FeedSubjectRow};
use abide_model::id::Millis;
use abide_model::table::{
    Entries, Expiries, Expiry, ExpiryKey, FeedChanges, FeedDefinitions, FeedSubjects, Objects, Table as _, has_fields,
};
use bytes::Bytes;

use super::MemoryView;

pub(super) fn structure(rows: &MemoryView) {
    let mut places = Vec::new();
    let mut marks = BTreeSet::new();
    for ((service, number), change) in rows.all::<FeedChanges>() {
        let feed = rows.row::<FeedDefinitions>(&service).unwrap();
        assert!(feed.phase() != FeedPhase::Absent && number <= feed.last_number);
        let expires_at = change.expires_at;
        if !change.is_erased {
            places.push((FeedSubjects::decode_key(&change.subject).unwrap(), FeedSubjectRow { number, expires_at }));
        }
        if expires_at != 0 {
            marks.insert(ExpiryKey { due: Millis(expires_at), what: Expiry::FeedMark { service, number } });
        }
    }
    places.sort_by_key(|(subject, _)| subject.clone());
    assert_eq!(places, rows.all::<FeedSubjects>());
    let expiries = || rows.all::<Expiries>().into_iter().map(|(key, _)| key);
    assert_eq!(marks, expiries().filter(|key| matches!(key.what, Expiry::FeedMark { .. })).collect());

    for (service, feed) in rows.all::<FeedDefinitions>() {
        let chunks = expiries().filter(|key| key.what == Expiry::Feed(service.clone())).count();
        assert_eq!(chunks, usize::from(feed.phase() == FeedPhase::Dropping));
        if feed.phase() == FeedPhase::Ready {
            marks_only_removed_data(rows, &service);
        }
    }
}

fn marks_only_removed_data(rows: &MemoryView, service: &str) {
    let mut stored = BTreeSet::new();
    for (object, row) in rows.all::<Objects>() {
        if has_fields(rows, &object, &row).unwrap() || !row.collections.is_empty() {
            stored.insert((object, None, Bytes::new()));
        }
    }
    stored.extend(rows.all::<Entries>().into_iter().map(|((object, id, key), _)| (object, Some(id), key)));
    for (subject, place) in rows.all::<FeedSubjects>() {
        let (object, id, key) = &subject;
        let is_collection = id.is_some() && key.is_empty();
        if object.service == service && !is_collection {
            assert_eq!(stored.contains(&subject), place.expires_at == 0, "{subject:?}");
        }
    }
}
