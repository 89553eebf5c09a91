//! Keeps a restore from granting access that was withdrawn after its moment.

use std::collections::BTreeMap;

use abide_model::access::{AccessRow, REVOKED_MAX};
use abide_model::id::{Millis, PartitionId};
use abide_model::table::{AccessPolicy, AccessTokens, Table as _};
use abide_model::view::ReadError;
use abide_snapshot::Repository;

use crate::meta::{self, SavedMeta, is_in};
use crate::repository::{Relatives, last_saved, restored_at};
use crate::{ErasureDecision, FillOptions, RestoreError, error};

/// Access that one cluster has withdrawn, and that the restored moment would have granted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRestriction {
    /// The id of the restored cluster, or of a related one.
    pub cluster: String,
    /// The names of the omitted tokens. Those of nodes are not listed, because each restore replaces them.
    pub revoked_tokens: Vec<String>,
    /// Whether it has begun to require tokens.
    pub is_closed: bool,
}

pub(crate) struct LaterAccess {
    pub(crate) restrictions: Vec<AccessRestriction>,
    /// The first damage that may hide a restriction of a relative.
    pub(crate) damage: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kinship {
    Own,
    /// It may also lack a token because it never had that.
    Relative,
}

#[derive(Default)]
struct SavedAccess {
    policy: AccessRow,
    /// The names by hash, because a new token can take a revoked one's name.
    tokens: BTreeMap<Vec<u8>, String>,
}

impl SavedAccess {
    fn of(meta: &SavedMeta) -> Result<Self, ReadError> {
        let mut access = Self::default();
        for (key, value) in &meta.rows {
            if is_in::<AccessPolicy>(key) {
                access.policy = AccessPolicy::decode_value(value)?;
            } else if is_in::<AccessTokens>(key) {
                access.tokens.insert(AccessTokens::decode_value(value)?.hash, AccessTokens::decode_key(key)?);
            }
        }
        Ok(access)
    }

    fn has_revoked(&self, hash: &Vec<u8>, kinship: Kinship) -> bool {
        let may_have_forgotten = self.policy.revoked.len() >= REVOKED_MAX;
        !self.tokens.contains_key(hash)
            && (kinship == Kinship::Own || may_have_forgotten || self.policy.revoked.contains(hash))
    }
}

/// Applies the restrictions of the cluster's `newest` state to `past`, and those of the relatives that ran after its
/// founding.
pub(crate) async fn restrict(
    repository: &Repository,
    options: &FillOptions,
    past: &mut SavedMeta,
    newest: &SavedMeta,
) -> Result<LaterAccess, RestoreError> {
    let mut restrictions = Vec::from_iter(apply(repository, newest, Kinship::Own, past)?);
    let mut damage = None;
    let restored_at = restored_at(repository, past.founded_at).await?;
    for relative in Relatives::of(repository).await?.clusters {
        let id = &relative.cluster().cluster_id;
        if options.replay.other_clusters.get(id) == Some(&ErasureDecision::Ignore) {
            continue;
        }
        let fault = match newest_after(&relative, options, restored_at).await {
            Ok(later) => {
                restrictions.extend(apply(&relative, &later, Kinship::Relative, past)?);
                later.damage()
            }
            Err(error) if error.is_unreadable_backup() => Some(error.to_string()),
            Err(error) => return Err(error),
        };
        damage = damage.or(fault.map(|fault| format!("in the related cluster {id}, {fault}")));
    }
    Ok(LaterAccess { restrictions, damage })
}

/// Returns no rows if `relative` has saved nothing after `time`.
async fn newest_after(relative: &Repository, options: &FillOptions, time: Millis) -> Result<SavedMeta, RestoreError> {
    if last_saved(relative).await? > Some(time) {
        meta::newest(relative, options).await
    } else {
        Ok(SavedMeta::default())
    }
}

fn apply(
    cluster: &Repository,
    later: &SavedMeta,
    kinship: Kinship,
    past: &mut SavedMeta,
) -> Result<Option<AccessRestriction>, RestoreError> {
    let later = SavedAccess::of(later).map_err(error::rows(PartitionId::META))?;
    let SavedAccess { mut policy, tokens } = SavedAccess::of(past).map_err(error::rows(PartitionId::META))?;
    let mut revoked_tokens = Vec::new();
    for (hash, name) in tokens.into_iter().filter(|(hash, _)| later.has_revoked(hash, kinship)) {
        let revoked = AccessTokens::encode_key(&name);
        past.rows.retain(|(key, _)| **key != *revoked);
        if !policy.installed.values().any(|of_node| *of_node == hash) {
            revoked_tokens.push(name);
        }
    }
    revoked_tokens.sort();
    let is_closed = later.policy.required && !policy.required;
    if is_closed {
        policy.required = true;
        policy.version += 1;
        past.rows.retain(|(key, _)| !is_in::<AccessPolicy>(key));
        past.rows.push((AccessPolicy::encode_key(&()).to_vec().into(), AccessPolicy::encode_value(&policy)));
        past.rows.sort();
    }
    let cluster = cluster.cluster().cluster_id.clone();
    Ok((is_closed || !revoked_tokens.is_empty()).then_some(AccessRestriction { cluster, revoked_tokens, is_closed }))
}
