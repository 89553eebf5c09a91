//! Registers or removes a deployment.
//!
//! | case | answer |
//! |---|---|
//! | a new id | stored as the latest registration |
//! | a known id | replaced, as the latest registration |
//! | a known id, and `after` | replaced, but keeps its place among the registrations |
//! | a known id that has changed since `after` | 409 |
//! | another deployment has this address | 409: a concurrent registration won |
//! | more than [`limits::DEPLOYMENTS_MAX`], or [`limits::ALL_MANIFESTS_BYTES_MAX`] | 409 |
//! | a missing id, address or manifest, or a manifest above [`limits::MANIFEST_BYTES_MAX`] | 400 |
//! | removing an unknown deployment | 404 |

use abide_model::command::{Deploy, Undeploy};
use abide_model::effect::Answer;
use abide_model::limits;
use abide_model::table::{Cluster, DeploymentRow, Deployments};
use abide_model::view::{ReadError, View as _};

use crate::history;
use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn carry_out(txn: &mut Txn<'_>, command: Deploy) -> Result<Answer, ReadError> {
    let Some(row) = command.row.filter(|row| !row.uri.is_empty() && !row.manifest.is_empty() && !command.id.is_empty())
    else {
        return Ok(refusal::invalid("a deployment has an id, an address and a description"));
    };
    let sizes = txn.sizes();
    if row.manifest.len() > sizes.manifest {
        let text = format!("its description has {} bytes, and {} is the most", row.manifest.len(), sizes.manifest);
        return Ok(refusal::invalid(text));
    }
    let known = txn.view_before().all::<Deployments>()?;
    if let Some((other, _)) = known.iter().find(|(id, known)| *id != command.id && known.uri == row.uri) {
        return Ok(refusal::conflict(format!("{} is registered as {other} already", row.uri)));
    }
    let before = known.iter().find(|(id, _)| *id == command.id);
    if before.is_none() && known.len() >= sizes.deployments {
        let text = format!("there are {} deployments, and no more can be: remove those that nobody uses", known.len());
        return Ok(refusal::conflict(text));
    }
    // The limits of earlier levels keep the sum below this one, so it needs no level.
    let others: usize = known.iter().filter(|(id, _)| *id != command.id).map(|(_, known)| known.manifest.len()).sum();
    if others + row.manifest.len() > limits::ALL_MANIFESTS_BYTES_MAX {
        let max = limits::ALL_MANIFESTS_BYTES_MAX;
        return Ok(refusal::conflict(format!(
            "all manifests together would exceed {max} bytes: remove unused deployments"
        )));
    }
    let created_at = before.map_or(txn.now().0, |(_, before)| before.created_at);
    let row = match command.after.filter(|_| txn.has_level(history::DEPLOYMENTS)) {
        None => {
            let revision = known.iter().map(|(_, known)| known.revision).max().unwrap_or(0) + 1;
            DeploymentRow { revision, created_at, changes: 0, ..row }
        }
        Some(after) => match before {
            None => return Ok(unknown(&command.id)),
            Some((_, before)) if before.changes != after => {
                return Ok(refusal::conflict("somebody else changed the deployment meanwhile: look at it again"));
            }
            Some((_, before)) => DeploymentRow { revision: before.revision, created_at, changes: after + 1, ..row },
        },
    };
    txn.put::<Deployments>(&command.id, &row);
    count_change(txn)
}

/// The cluster's level decides instead of the entry's, because nodes rely on the count as soon as they see that level.
fn count_change(txn: &mut Txn<'_>) -> Result<Answer, ReadError> {
    if let Some(mut cluster) = txn.get::<Cluster>(&())?.filter(|it| it.features >= u32::from(history::COUNTED_DEPLOYS))
    {
        cluster.deploys += 1;
        txn.put::<Cluster>(&(), &cluster);
    }
    Ok(Answer::Done)
}

fn unknown(id: &str) -> Answer {
    let shown: String = id.chars().take(64).collect();
    refusal::not_found(format!("there is no deployment `{shown}`"))
}

pub(super) fn undo(txn: &mut Txn<'_>, command: &Undeploy) -> Result<Answer, ReadError> {
    if txn.get::<Deployments>(&command.id)?.is_none() {
        return Ok(unknown(&command.id));
    }
    txn.delete::<Deployments>(&command.id);
    count_change(txn)
}

#[cfg(test)]
mod tests {
    use abide_model::command::MetaAction;

    use super::*;
    use crate::command::meta::builders::*;
    use crate::testing::{LEVEL_8, LEVEL_13, LEVEL_14};

    fn deploy(id: &str, uri: &str) -> MetaAction {
        let row = DeploymentRow { uri: uri.into(), manifest: "{}".into(), ..DeploymentRow::default() };
        MetaAction::Deploy(Deploy { id: id.into(), row: Some(row), after: None })
    }

    fn change(id: &str, uri: &str, after: u64) -> MetaAction {
        let MetaAction::Deploy(command) = deploy(id, uri) else { unreachable!() };
        MetaAction::Deploy(Deploy { after: Some(after), ..command })
    }

    fn undeploy(id: &str) -> MetaAction {
        MetaAction::Undeploy(Undeploy { id: id.into() })
    }

    #[test]
    fn latest_registration_has_the_highest_number() {
        let mut world = cluster(2);
        assert_eq!(submit(&mut world, deploy("dp_a", "http://a")), Answer::Done);
        assert_eq!(submit(&mut world, deploy("dp_b", "http://b")), Answer::Done);
        world.at(2000);
        assert_eq!(submit(&mut world, deploy("dp_a", "http://c")), Answer::Done);
        let rows = world.rows.all::<Deployments>();
        let rows: Vec<_> = rows.iter().map(|(id, row)| (&**id, &*row.uri, row.revision, row.created_at)).collect();
        assert_eq!(rows, [("dp_a", "http://c", 3, 1000), ("dp_b", "http://b", 2, 1000)]);
        assert_eq!(submit(&mut world, undeploy("dp_a")), Answer::Done);
        assert_eq!(world.rows.all::<Deployments>().len(), 1);
    }

    #[test]
    fn large_manifest_and_257th_deployment_need_level_14() {
        let mut world = cluster(2);
        world.machine.set_version(LEVEL_13);
        for number in 0..256 {
            assert_eq!(submit(&mut world, deploy(&format!("dp_{number}"), &format!("http://{number}"))), Answer::Done);
        }
        let row =
            DeploymentRow { uri: "http://0".into(), manifest: vec![b' '; 300_000].into(), ..DeploymentRow::default() };
        let large = MetaAction::Deploy(Deploy { id: "dp_0".into(), row: Some(row), after: None });
        let commands = [large, deploy("dp_a", "http://a")];
        assert_eq!(commands.clone().map(|command| code(unchanged(&mut world, command))), [400, 419]);
        world.machine.set_version(LEVEL_14);
        assert_eq!(commands.map(|command| submit(&mut world, command)), [Answer::Done, Answer::Done]);
    }

    #[test]
    fn update_keeps_revision() {
        let mut world = cluster(2);
        world.machine.set_version(LEVEL_8);
        for command in [deploy("dp_a", "http://a"), deploy("dp_b", "http://b"), change("dp_a", "http://c", 0)] {
            assert_eq!(submit(&mut world, command), Answer::Done);
        }
        assert_eq!(code(unchanged(&mut world, change("dp_a", "http://d", 0))), 419, "it was changed in between");
        assert_eq!(code(unchanged(&mut world, change("dp_c", "http://d", 0))), 404);
        let rows = world.rows.all::<Deployments>();
        let rows: Vec<_> = rows.iter().map(|(_, row)| (&*row.uri, row.revision, row.changes)).collect();
        assert_eq!(rows, [("http://c", 1, 1), ("http://b", 2, 0)]);
        assert_eq!(submit(&mut world, deploy("dp_a", "http://c")), Answer::Done);
        assert_eq!(world.rows.all::<Deployments>()[0].1.revision, 3);
        assert_eq!(world.rows.all::<Deployments>()[0].1.changes, 0);
    }

    #[test]
    fn invalid_deployment_changes_nothing() {
        let mut world = cluster(2);
        assert_eq!(submit(&mut world, deploy("dp_a", "http://a")), Answer::Done);
        for (command, expected) in [
            (deploy("dp_b", "http://a"), 419),
            (deploy("", "http://b"), 400),
            (deploy("dp_b", ""), 400),
            (MetaAction::Deploy(Deploy { id: "dp_b".into(), row: None, after: None }), 400),
            (undeploy("dp_b"), 404),
        ] {
            assert_eq!(code(unchanged(&mut world, command)), expected);
        }
    }
}
