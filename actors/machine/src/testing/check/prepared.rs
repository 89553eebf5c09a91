//! The rows of transactions belong to unfinished invocations.

use abide_model::id::InvocationId;
use abide_model::table::{Invocations, LaterParts, Objects, Prepared, TransactionLines};
use abide_model::testing::MemoryView;

pub(super) fn structure(rows: &MemoryView) {
    lines(rows);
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

fn lines(rows: &MemoryView) {
    for (id, member) in rows.all::<TransactionLines>() {
        let next_id = InvocationId::from_bytes(&member.next).unwrap();
        let next = rows.row::<TransactionLines>(&next_id).unwrap();
        assert_eq!(InvocationId::from_bytes(&next.previous), Some(id));
        if rows.row::<Invocations>(&id).is_none() {
            let oldest = rows.row::<Invocations>(&next_id).unwrap();
            assert_eq!(abide_model::transaction::line_anchor(&oldest.target.unwrap()), id);
            assert!(!next.is_parked, "{next_id} waits for nothing");
        }
    }
}
