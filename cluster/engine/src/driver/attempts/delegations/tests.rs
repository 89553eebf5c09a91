//! Tests which node runs an attempt and when a delegation ends.

use std::sync::Mutex;

use abide_model::command::{Access, Append, Target};
use abide_model::effect::Work;
use abide_model::id::{PartitionId, PartitionKey};
use abide_model::table::InvocationRow;
use abide_sdk::host::{Executable, Instance, Weight};
use abide_sdk::service::{Fields, Kind, Options, ServiceDescriptor, StateError};

use super::*;
use crate::cluster::SILENCE_MAX;

const OTHER: NodeId = NodeId(2);

struct IdleService(ServiceDescriptor);

impl Executable for IdleService {
    fn descriptor(&self) -> &ServiceDescriptor {
        &self.0
    }

    fn instantiate(&self, _: &Fields) -> Result<Box<dyn Instance>, StateError> {
        unreachable!("nothing is run")
    }
}

fn bound(version: &str) -> Arc<dyn Executable> {
    Arc::new(IdleService(ServiceDescriptor {
        name: "Order".into(),
        kind: Kind::Object,
        version: version.into(),
        options: Options::default(),
        handlers: Vec::new(),
        documentation: None,
    }))
}

fn registry() -> Registry {
    Registry::builder().with(bound("3")).keep_with(bound("2")).build()
}

fn id(unique: u128) -> InvocationId {
    InvocationId { partition_key: PartitionKey(0), unique }
}

fn start(unique: u128, version: Option<&str>, form: Form) -> StartAttempt {
    let target = Target {
        service: "Order".into(),
        key: Some("k".into()),
        handler: "ship".into(),
        access: Access::Exclusive as i32,
        form: form as i32,
        ..Target::default()
    };
    StartAttempt {
        collections: None,
        latest: None,
        life: 0,
        stored: None,
        last_failure: None,
        retries: None,
        handled_len: 0,
        lost_len: 0,
        level: 0,
        partition: PartitionId(0),
        object: target.object(),
        work: Work {
            id: id(unique),
            target,
            input: Bytes::new(),
            headers: Vec::new(),
            failures: 0,
            incarnation: 1,
            awaited: false,
            random_secret: 0,
        },
        term: 5,
        attempt: 2,
        version: version.map(str::to_owned),
        idempotency_key: None,
        weight: Weight::default(),
        failures: 0,
        journal: Vec::new(),
        fields: abide_host::Fields::new(),
    }
}

/// The delegations made so far, each with its delegate.
type SentDelegations = Arc<Mutex<Vec<(NodeId, Delegation)>>>;

/// Creates the delegations of node 1 and a record of those that it sends.
fn delegations() -> (Delegations, SentDelegations) {
    let delegated = Arc::new(Mutex::new(Vec::new()));
    let into = Arc::clone(&delegated);
    let delegator: DelegationSender = Arc::new(move |node, delegation| into.lock().unwrap().push((node, delegation)));
    (Delegations::new(&registry(), Some(delegator), 1), delegated)
}

fn report(cluster: &Cluster, node: NodeId, version: &str, current: bool, stopping: bool) {
    let code = vec![CodeStatus { service: "Order".into(), version: version.into(), current }];
    cluster.record_status(node, NodeStatus { code, stopping, ..NodeStatus::default() });
}

#[tokio::test(start_paused = true)]
async fn attempt_is_delegated_only_if_its_code_is_missing_here() {
    let (delegations, _) = delegations();
    let cluster = Cluster::new(NodeId(1));
    let elsewhere = |version, form| delegations.choose_delegate(&cluster, &start(7, version, form));
    assert_eq!(elsewhere(Some("1"), Form::Flow), None, "no node has the code");
    report(&cluster, OTHER, "1", true, false);
    assert_eq!(elsewhere(Some("1"), Form::Flow), Some(OTHER));
    for here in [Some("3"), Some("2"), None] {
        assert_eq!(elsewhere(here, Form::Flow), None, "this one has {here:?}");
    }
    assert_eq!(elsewhere(Some("4"), Form::Flow), None);
    assert_eq!(elsewhere(Some("1"), Form::Turn), None, "turns are not pinned");
    let entry = JournalRow { payload: vec![0; DELEGATION_BYTES_MAX].into(), ..JournalRow::default() };
    let large = StartAttempt { journal: vec![entry], ..start(7, Some("1"), Form::Flow) };
    assert_eq!(delegations.choose_delegate(&cluster, &large), None, "no request has room for it");
    // Two candidates share the work.
    report(&cluster, NodeId(3), "1", false, false);
    let to = |unique| delegations.choose_delegate(&cluster, &start(unique, Some("1"), Form::Flow));
    assert_eq!((to(0), to(1), to(2)), (Some(OTHER), Some(NodeId(3)), Some(OTHER)));
    report(&cluster, OTHER, "1", true, true);
    assert_eq!(to(0), Some(NodeId(3)), "the other one is stopping");
    cluster.silent(NodeId(3));
    assert_eq!(to(0), None, "the only one left is not connected");
    report(&cluster, NodeId(3), "1", false, false);
    tokio::time::advance(SILENCE_MAX).await;
    assert_eq!(to(0), None, "all reports are stale");
}

#[tokio::test]
async fn unpinned_attempt_needs_the_delegates_current_version() {
    let cluster = Cluster::new(NodeId(1));
    let delegator: DelegationSender = Arc::new(|_, _| ());
    let delegations = Delegations::new(&Registry::builder().build(), Some(delegator), 1);
    report(&cluster, OTHER, "1", false, false);
    assert_eq!(
        delegations.choose_delegate(&cluster, &start(0, None, Form::Flow)),
        None,
        "it is kept there for old flows only"
    );
    report(&cluster, OTHER, "1", true, false);
    assert_eq!(delegations.choose_delegate(&cluster, &start(0, None, Form::Flow)), Some(OTHER));
    let alone = Delegations::new(&Registry::builder().build(), None, 1);
    assert_eq!(alone.choose_delegate(&cluster, &start(0, None, Form::Flow)), None);
}

#[test]
fn delegations_per_delegate_are_limited() {
    let (mut delegations, _delegated) = delegations();
    let cluster = Cluster::new(NodeId(1));
    report(&cluster, OTHER, "1", true, false);
    for unique in 0..DELEGATED_MAX as u128 {
        let start = start(unique, Some("1"), Form::Flow);
        assert_eq!(delegations.choose_delegate(&cluster, &start), Some(OTHER));
        delegations.delegate(OTHER, start, DelegatedCollections::default());
    }
    let next = start(u128::MAX, Some("1"), Form::Flow);
    assert_eq!(delegations.choose_delegate(&cluster, &next), None);
    delegations.end(id(0));
    assert_eq!(delegations.choose_delegate(&cluster, &next), Some(OTHER));
}

#[test]
fn events_of_a_delegated_attempt_reach_its_delegate() {
    let (mut delegations, delegated) = delegations();
    delegations.delegate(OTHER, start(7, Some("1"), Form::Flow), DelegatedCollections::default());
    let durable = |attempt| HostEvent::Appended { invocation: id(7), attempt };
    assert!(delegations.forward(id(7), &durable(2)));
    assert!(delegations.forward(id(7), &durable(1)), "events of an earlier attempt are dropped");
    assert!(
        !delegations.forward(id(7), &HostEvent::Abort { invocation: id(7), object: None }),
        "the local object needs it"
    );
    assert!(!delegations.forward(id(8), &durable(2)));
    let (to, mut delegation) = delegated.lock().unwrap().pop().unwrap();
    assert_eq!(
        (to, delegation.events.try_recv(), delegation.events.try_recv().is_err()),
        (OTHER, Ok(AttemptEvent::Durable), true)
    );
    delegations.end(id(7));
    assert!(delegation.events.is_closed(), "the closed channel stops the delegate");
    assert!(delegations.take_broken().0.is_empty(), "an attempt that is over needs no other");
}

#[test]
fn closed_or_full_channel_breaks_the_delegation() {
    let (mut delegations, delegated) = delegations();
    for unique in [1, 2, 3] {
        delegations.delegate(OTHER, start(unique, Some("1"), Form::Flow), DelegatedCollections::default());
    }
    let mut carried = std::mem::take(&mut *delegated.lock().unwrap());
    assert!(delegations.take_broken().0.is_empty());
    drop(carried.remove(0));
    for _ in 0..=QUEUED_MAX {
        delegations.forward(id(2), &HostEvent::Appended { invocation: id(2), attempt: 2 });
    }
    let (broken, _) = delegations.take_broken();
    let broken: Vec<_> =
        broken.iter().map(|(id, delegated)| (id.unique, delegated.to, delegated.term, delegated.attempt)).collect();
    assert_eq!(broken, [(1, OTHER, 5, 2), (2, OTHER, 5, 2)]);
    assert!(delegations.take_broken().0.is_empty(), "each is reported once");
    delegations.abandon(|_| true);
    assert!(carried.iter().all(|(_, delegation)| delegation.events.is_closed()));
}

#[test]
fn failure_of_a_recalled_attempt_names_its_cause_and_remedy() {
    let (mut delegations, delegated) = delegations();
    for unique in [1, 2] {
        delegations.delegate(OTHER, start(unique, Some("1"), Form::Flow), DelegatedCollections::default());
    }
    delegations.recall(id(1));
    delegated.lock().unwrap().clear();
    let (broken, _) = delegations.take_broken();
    let texts: Vec<_> = broken.iter().map(|(_, delegation)| delegation.failure(PartitionId(3)).message).collect();
    assert!(texts[0].contains("aborts its running steps"), "{texts:?}");
    assert!(texts[0].contains("`abide cluster leader pin p3 n2`"), "{texts:?}");
    assert!(texts[1].contains("let go of it"), "{texts:?}");
}

fn accepted(unique: u128, attempt: u32, commands: mpsc::Sender<Body>) -> AcceptedAttempt {
    let reference = AttemptRef::of_row(PartitionId(0), 1, id(unique), &InvocationRow::default());
    AcceptedAttempt {
        attempt,
        flow: RunningFlow::new(reference, &Target::default()),
        commands: Some(commands),
        shared: None,
    }
}

#[test]
fn commands_of_a_accepted_attempt_reach_its_delegator() {
    let (mut delegations, _) = delegations();
    let (sender, mut commands) = mpsc::channel(1);
    delegations.accepted.insert(id(7), accepted(7, 2, sender));
    let append = |unique, attempt| {
        let id = Bytes::copy_from_slice(&id(unique).to_bytes());
        Body::Append(Append { id, attempt, ..Append::default() })
    };
    for (unique, attempt) in [(7, 1), (8, 2), (7, 2)] {
        delegations.send_to_delegator(append(unique, attempt));
    }
    assert_eq!((commands.try_recv(), commands.try_recv().is_err()), (Ok(append(7, 2)), true));
    assert_eq!(delegations.take_broken().1, []);
    delegations.send_to_delegator(append(7, 2));
    delegations.send_to_delegator(append(7, 2));
    assert_eq!(delegations.take_broken().1, [id(7)], "the channel is full");
    let (sender, commands) = mpsc::channel(1);
    delegations.accepted.insert(id(9), accepted(9, 1, sender));
    drop(commands);
    assert_eq!((delegations.take_broken().1, delegations.accepted()), (vec![id(9)], 0));
}

#[test]
fn command_identifies_its_attempt() {
    let id = InvocationId { partition_key: PartitionKey(0), unique: 7 };
    let of = Bytes::copy_from_slice(&id.to_bytes());
    assert_eq!(attempt_of(&Body::Append(Append { id: of, attempt: 2, ..Append::default() })), Some((id, 2)));
    assert_eq!(attempt_of(&Body::AttemptFailed(AttemptFailed::default())), None, "it has no id");
}
