//! Checks the tables of all partitions once their transactions have ended. A restored cluster has no model, so these
//! checks use none.

use std::collections::BTreeSet;

use abide_model::id::{ObjectId, PartitionId, PartitionKey};
use abide_model::index::claim::UniqueValue;
use abide_model::table::{
    self, ActiveErasures, Claims, IndexDefinitions, Invocations, LaterParts, Objects, Outbox, Prepared,
    TransactionLines,
};
use abide_model::view::{RawView, View as _};
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::serial::WalletLedger;
use crate::app::scripts::key_in_quarter;
use crate::app::wallet::WALLETS;
use crate::model::all;
use crate::violation::{Check, Invariant, check, stopped};

/// The services that take part in transactions.
pub(super) const SERVICES: [&str; 2] = ["Wallet", "Member"];

pub(crate) fn check_tables(views: &[&dyn RawView]) -> Check {
    views.iter().try_for_each(|view| check_idle(*view))?;
    let changes: Vec<_> = ledgers(views)?.iter().map(|ledger| ledger.change).collect();
    check(changes.iter().sum::<i64>() == 0, Invariant::L11Settled, || format!("the wallets changed by {changes:?}"))?;
    check_claims(views)
}

fn check_idle(view: &dyn RawView) -> Check {
    let mut targets = all::<Invocations>(view)?.into_iter().filter_map(|(_, row)| row.target);
    if let Some(target) = targets.find(|target| SERVICES.contains(&target.service.as_str())) {
        return Err(Invariant::L11Settled.violation(format!("an invocation of {target} has not ended")));
    }
    let left = [
        ("prepared turns", all::<Prepared>(view)?.len()),
        ("lists of later parts", all::<LaterParts>(view)?.len()),
        ("objects that hold reads", all::<Objects>(view)?.iter().filter(|(_, row)| row.holds_reads).count()),
        ("rows of lines", all::<TransactionLines>(view)?.len()),
        ("erasures", all::<ActiveErasures>(view)?.len()),
        ("messages", all::<Outbox>(view)?.len()),
    ];
    left.iter()
        .try_for_each(|(name, count)| check(*count == 0, Invariant::L11Settled, || format!("{count} {name} are left")))
}

fn check_claims(views: &[&dyn RawView]) -> Check {
    let mut claims = BTreeSet::new();
    let mut stored = BTreeSet::new();
    for &view in views {
        claims.extend(all::<Claims>(view)?.into_iter().map(|(claim, _)| claim));
        let objects = all::<Objects>(view)?;
        for (id, index) in all::<IndexDefinitions>(view)? {
            let Some(name) = index.definition.unique_field() else { continue };
            for (object, _) in objects.iter().filter(|(object, _)| object.service == index.definition.service) {
                let value = UniqueValue::of(id, &index.definition, &object.key, field(views, object, name)?.as_deref());
                stored.extend(value.map(|value| (value, object.key.clone())));
            }
        }
    }
    check(claims == stored, Invariant::I40Unique, || format!("the claims are {claims:?}, but the values {stored:?}"))
}

pub(super) fn ledgers(views: &[&dyn RawView]) -> Check<Vec<WalletLedger>> {
    let ledger = |wallet| {
        let object = ObjectId { service: "Wallet".into(), key: key_in_quarter(wallet) };
        Ok(WalletLedger {
            change: decode(field(views, &object, "change")?)?,
            postings: decode(field(views, &object, "postings")?)?,
            witnessed: decode(field(views, &object, "witnessed")?)?,
        })
    };
    (0..WALLETS).map(ledger).collect()
}

fn field(views: &[&dyn RawView], object: &ObjectId, name: &str) -> Check<Option<Bytes>> {
    let view = views[PartitionId::of(PartitionKey::of(&object.key), views.len() as u32).0 as usize];
    let row = view.get::<Objects>(object).map_err(stopped)?.unwrap_or_default();
    Ok(table::fields(view, object, &row).map_err(stopped)?.get(name).cloned())
}

fn decode<T: Default + DeserializeOwned>(json: Option<Bytes>) -> Check<T> {
    json.map_or_else(|| Ok(T::default()), |json| serde_json::from_slice(&json).map_err(stopped))
}
