//! Gates of state, collections and feeds.

use abide_model::collection::{CollectionChange, CollectionHead, CollectionId, EntryChange, WriteEntries, index_key};
use abide_model::command::{Body, FieldChange, FlowMessage, Invoke, StateEdit};
use abide_model::feed::FeedCommand;
use abide_model::image::{RestoreMark, RestoreStep};
use abide_model::protocol::{Code, SetState, Value};
use abide_model::quota::Quotas;
use abide_model::table::FeedDefinitions;
use bytes::Bytes;
use prost::Message;

use super::{assert_begins_at, world_at};
use crate::testing::*;

const LOG: CollectionId = CollectionId { created_at: 1, nonce: 2 };

/// Returns the messages of a flow that creates a log of one entry in the field `log`.
fn create_log() -> Vec<FlowMessage> {
    let entry = EntryChange { key: Bytes::copy_from_slice(&index_key(0)), value: Some("1".into()) };
    let head = CollectionHead { is_log: true, len: 1, ..CollectionHead::default() };
    let change = CollectionChange { id: LOG, head, bytes_added: 10, entries: vec![entry], removed: false };
    let reference =
        SetState { key: "log".into(), value: Some(Value { content: LOG.reference() }), name: String::new() };
    vec![message(Code::WRITE_ENTRIES, &WriteEntries { changes: vec![change] }), message(Code::SET_STATE, &reference)]
}

#[test]
fn edit_that_refers_to_a_missing_collection_from_level_12_fails() {
    assert_begins_at(12, |level| {
        let mut world = world_at(level);
        let changes = vec![FieldChange { field: "log".into(), value: Some(LOG.reference()) }];
        world.apply(invoked(edit(1, edit_on("k"), &StateEdit { changes, ..StateEdit::default() })));
        world.field("log").is_none()
    });
}

#[test]
fn edit_that_removes_the_collection_of_a_run_from_level_14_fails() {
    assert_begins_at(14, |level| {
        let mut world = world_at(level);
        world.apply(invoked(run_call("w")));
        world.append(run_id("w"), create_log());
        assert!(world.fields(&workflow("w")).contains_key("log"));

        world.apply(invoked(edit(1, edit_of("w"), &StateEdit { replace: true, ..StateEdit::default() })));
        world.fields(&workflow("w")).contains_key("log")
    });
}

#[test]
fn reference_to_a_new_collection_from_level_14_may_exceed_the_limit_of_state() {
    assert_begins_at(14, |level| {
        let mut world = world_at(level);
        world.machine.set_quotas(Quotas { state_bytes: 4, ..Quotas::IMPLIED });
        let flow = world.start_flow(1, flow_on("k"));
        world.append(flow, create_log());
        world.field("log").is_some()
    });
}

#[test]
fn restore_of_state_from_level_14_is_applied() {
    assert_begins_at(14, |level| {
        let mut world = world_at(level);
        let fields = StateEdit { expected: None, replace: true, changes: vec![set("a", "1")] };
        let step = RestoreStep { absent_at: world.machine.log_time().0, ..RestoreStep::default() };
        let input = [fields.encode_to_vec(), RestoreMark { step: Some(step) }.encode_to_vec()].concat();
        world.apply(invoked(Invoke { input: input.into(), ..invoke(1, edit_on("k")) }));
        world.field("a").is_some()
    });
}

#[test]
fn feed_from_level_14_stores_its_locations() {
    assert_begins_at(14, |level| {
        let mut world = world_at(level);
        let create = FeedCommand { service: "S".into(), locations: vec!["table".into()], ..FeedCommand::default() };
        world.apply(Body::Feed(create));
        !world.rows.row::<FeedDefinitions>(&"S".into()).unwrap().locations.is_empty()
    });
}
