//! Copies for tests.

use abide_model::codec;
use abide_model::command::{Access, Form, Invoke, OutboxBody, OutboxMessage, Target};
use abide_model::hold::CodeSite;
use abide_model::id::{InvocationId, PartitionId, PartitionKey};
use abide_model::table::{Applied, Direction, Holds, Invocations, Outbox};
use abide_model::view::View as _;
use abide_restore::{RestoreOptions, restore};
use abide_storage::DataDir;

use super::{Found, P0, P1, options, repository, row, save, sequences};

#[tokio::test]
async fn copy_of_an_older_level_holds_messages_in_flight_and_refuses_older_builds() {
    let id = InvocationId { partition_key: PartitionKey(u64::MAX), unique: 1 };
    let target = Target {
        service: "Mail".into(),
        handler: "send".into(),
        access: Access::Shared.into(),
        form: Form::Flow.into(),
        ..Target::default()
    };
    let invoke = Invoke { id: id.to_bytes().to_vec().into(), target: Some(target), ..Invoke::default() };
    let message = OutboxMessage::new(OutboxBody::Invoke(invoke.into()));
    let repository = repository().await;
    save(&repository, P0, 10, 13, vec![row::<Outbox>(&(P1, 1), &message), sequences(Direction::Sent, P1, 1)]).await;
    save(&repository, P1, 10, 13, vec![]).await;
    let folder = tempfile::tempdir().unwrap();
    restore(&repository, &RestoreOptions { cluster_id: "cl_copy_1".into(), ..options(folder.path()) }).await.unwrap();

    assert_eq!(DataDir::peek_identity(folder.path()).unwrap().unwrap().format, u32::from(codec::FLOOR));
    let mut found = Found::open(folder.path());
    let copy = found.partition(PartitionId::META).view().get::<Holds>(&()).unwrap().unwrap().copy.unwrap();
    let arrived = found.view(P1).get::<Invocations>(&id).unwrap().unwrap();
    assert!(copy.holds_invocation(CodeSite::default(), arrived.incarnation));
    assert_eq!(found.sequence(P1, Direction::Taken, P0), 1);
    for partition in [P0, P1] {
        let next = found.view(partition).get::<Applied>(&()).unwrap().unwrap().last_incarnation + 1;
        assert!(!copy.holds_invocation(CodeSite::default(), next), "{partition}");
    }
}
