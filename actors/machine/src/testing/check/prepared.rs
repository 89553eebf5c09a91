//! The rows of transactions belong to unfinished invocations.

use abide_model::table::{Invocations, LaterParts, Objects, Prepared};
use abide_model::testing::MemoryView;

pub(super) fn structure(rows: &MemoryView) {
    let invocations = rows.all::<Invocations>();
    let prepared = invocations.iter().filter(|(_, row)| row.is_prepared());
    assert!(prepared.clone().map(|(id, _)| *id).eq(rows.all::<Prepared>().into_iter().map(|(id, _)| id)));
    let linked = invocations.iter().filter(|(_, row)| !row.target.as_ref().unwrap().later_parts().is_empty());
    assert!(linked.map(|(id, _)| *id).eq(rows.all::<LaterParts>().into_iter().map(|(id, _)| id)));
    let held: Vec<_> = prepared.filter_map(|(_, row)| row.target.as_ref()?.object()).collect();
    for (object, row) in rows.all::<Objects>() {
        assert!(!row.holds_reads || held.contains(&object), "{object} holds its reads without a prepared part");
    }
}
