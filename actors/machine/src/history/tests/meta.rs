//! Gates of the meta group.

use abide_model::access::{
    AccessAction, AccessCommand, AuditBatch, AuditClass, AuditRedaction, AuditRedactions, AuditRow, CreateToken,
    EndSession, InstallToken, SIGNED_OUT_USERS_MAX, SessionKeyRotation, TokenRow, UserSignOuts,
};
use abide_model::command::{Body, Deploy, FoundCluster, MetaAction, MetaCommand, NodeInfo, SetSetting};
use abide_model::effect::{Answer, Effect};
use abide_model::id::PartitionId;
use abide_model::table::{AccessPolicy, AccessTokens, AuditEntries, Cluster, DeploymentRow, Deployments, Settings};

use super::assert_begins_at;
use crate::testing::World;

/// Returns the meta group of a cluster that was founded at `level`.
fn cluster_at(level: u8) -> World {
    let mut world = World::of(PartitionId::META.0, 2);
    world.machine.set_version(level);
    let info = NodeInfo {
        store_uuid: "store".into(),
        address: "host:9000".into(),
        features: level.into(),
        ..NodeInfo::default()
    };
    let found =
        FoundCluster { cluster_id: "c".into(), partitions: 2, node: 1, info: Some(info), ..FoundCluster::default() };
    assert!(submit(&mut world, MetaAction::Found(found)));
    world
}

/// Returns whether the meta group has accepted `action`.
fn submit(world: &mut World, action: MetaAction) -> bool {
    let effects = world.apply_request(1, Body::Meta(MetaCommand::new(action)));
    effects.contains(&Effect::Answered { request: 1, answer: Answer::Done })
}

fn access(action: AccessAction) -> MetaAction {
    MetaAction::Access(AccessCommand { action: Some(action) })
}

fn token() -> TokenRow {
    TokenRow { hash: vec![1], ..TokenRow::default() }
}

fn audit(entries: Vec<AuditRow>) -> MetaAction {
    access(AccessAction::Audit(AuditBatch { node: 1, id: 1, now: 0, entries }))
}

fn deploy(after: Option<u64>) -> MetaAction {
    let row = DeploymentRow { uri: "http://a".into(), manifest: "{}".into(), ..DeploymentRow::default() };
    MetaAction::Deploy(Deploy { id: "dp_a".into(), row: Some(row), after })
}

fn stores_setting(level: u8, name: &str, value: &str) -> bool {
    let mut world = cluster_at(level);
    submit(&mut world, MetaAction::SetSetting(SetSetting { name: name.into(), value: Some(value.into()) }));
    world.rows.row::<Settings>(&name.to_owned()).is_some()
}

#[test]
fn change_of_a_deployment_from_level_8_keeps_its_revision() {
    assert_begins_at(8, |level| {
        let mut world = cluster_at(level);
        assert!(submit(&mut world, deploy(None)));
        assert!(submit(&mut world, deploy(Some(0))));
        world.rows.all::<Deployments>()[0].1.revision == 1
    });
}

#[test]
fn deploy_from_level_14_is_counted() {
    assert_begins_at(14, |level| {
        let mut world = cluster_at(level);
        assert!(submit(&mut world, deploy(None)));
        world.rows.row::<Cluster>(&()).unwrap().deploys == 1
    });
}

#[test]
fn quota_of_a_token_from_level_11_is_stored() {
    assert_begins_at(11, |level| stores_setting(level, "quota/token/ci", "5 0"));
}

#[test]
fn settings_of_backups_and_imports_from_level_14_are_stored() {
    assert_begins_at(14, |level| stores_setting(level, "snapshot_retention", "900000"));
    assert_begins_at(14, |level| stores_setting(level, "snapshot_window", "900000"));
    assert_begins_at(14, |level| stores_setting(level, "imported_ids", "on"));
}

#[test]
fn setting_of_builds_from_level_15_is_stored() {
    assert_begins_at(15, |level| stores_setting(level, "partition_builds", "one"));
}

#[test]
fn token_from_level_11_is_stored() {
    assert_begins_at(11, |level| {
        let mut world = cluster_at(level);
        submit(&mut world, access(AccessAction::Create(CreateToken { name: "ci".into(), row: token() })));
        !world.rows.all::<AccessTokens>().is_empty()
    });
}

#[test]
fn redaction_from_level_13_changes_the_audit_entry() {
    assert_begins_at(13, |level| {
        let class = AuditClass::Operation.into();
        let mut world = cluster_at(level);
        assert!(submit(&mut world, audit(vec![AuditRow { class, ..AuditRow::default() }])));
        let redaction = AuditRedaction { class, number: 0, path: "/redacted".into(), detail: None };
        submit(&mut world, access(AccessAction::Redact(AuditRedactions { entries: vec![redaction] })));
        world.rows.all::<AuditEntries>()[0].1.path == "/redacted"
    });
}

#[test]
fn start_and_end_of_a_request_from_level_14_share_an_audit_entry() {
    assert_begins_at(14, |level| {
        let with_status = |status| AuditRow { request: Some(1), status, ..AuditRow::default() };
        let mut world = cluster_at(level);
        assert!(submit(&mut world, audit(vec![with_status(499), with_status(200)])));
        world.rows.all::<AuditEntries>().len() == 1
    });
}

#[test]
fn first_session_key_from_level_14_counts_as_a_generation() {
    assert_begins_at(14, |level| {
        let mut world = cluster_at(level);
        let install = InstallToken { node: 1, row: token(), session_key: vec![1] };
        assert!(submit(&mut world, access(AccessAction::Install(install))));
        world.rows.row::<AccessPolicy>(&()).unwrap().key_generation == 1
    });
}

#[test]
fn rotation_of_the_session_key_from_level_14_is_accepted() {
    assert_begins_at(14, |level| {
        let rotation = SessionKeyRotation { replaces: 0, key: vec![2] };
        submit(&mut cluster_at(level), access(AccessAction::RotateKey(rotation)))
    });
}

#[test]
fn sign_out_of_one_user_too_many_from_level_14_is_accepted() {
    assert_begins_at(14, |level| {
        let mut world = cluster_at(level);
        let mut policy = world.rows.row::<AccessPolicy>(&()).unwrap_or_default();
        for user in 1..=SIGNED_OUT_USERS_MAX as u64 {
            policy.sign_outs.insert(user, UserSignOuts::default());
        }
        world.rows.put::<AccessPolicy>(&(), &policy);
        submit(&mut world, access(AccessAction::EndSession(EndSession { id: 1, started_at: 10, user: 0 })))
    });
}
