//! The checks of the history after all work has ended.

use abide_model::id::PartitionId;
use abide_model::view::RawView;

use crate::app::bank::OPENING_BALANCE;
use crate::history::CommitHistory;
use crate::model::{self, Model};
use crate::scenario::Scenario;
use crate::transactions::WalletHistory;
use crate::violation::{Check, Invariant, check};

pub(crate) fn audit(scenario: Scenario, history: &mut CommitHistory, wallets: &WalletHistory) -> Check {
    check_balances(&history.model)?;
    history.replay(PartitionId::META, history.last_index(PartitionId::META))?;
    let mut replicas = Vec::new();
    for id in (0..history.partition_count).map(PartitionId) {
        let replica = history.replay(id, history.last_index(id))?;
        model::compare(replica.view(), &history.model.parts[id.0 as usize])?;
        replicas.push(replica);
    }
    let views: Vec<_> = replicas.iter().map(|replica| replica.view() as &dyn RawView).collect();
    scenario.transactions.map_or(Ok(()), |load| load.audit(wallets, &views))
}

fn check_balances(model: &Model) -> Check {
    let objects = model.parts.iter().flat_map(|part| &part.objects);
    let changes: Vec<_> =
        objects.filter(|(id, _)| id.service == "Account").map(|(_, account)| account.value()).collect();
    let holds = changes.iter().sum::<i64>() == 0 && changes.iter().all(|change| OPENING_BALANCE + change >= 0);
    check(holds, Invariant::I17Conservation, || format!("the balances changed by {changes:?}"))
}
