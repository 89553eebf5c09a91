//! Finds the renamed members of arguments that stored work would decode without their values.
//!
//! Other changes need no refusal. Work waits while its argument does not decode, and a removed member has no reader.

use std::collections::BTreeSet;

use abide_model::id::PartitionId;
use abide_model::table::{Invocations, Letters, Outbox, Schedules, Table as _};
use abide_sdk::Registry;
use abide_sdk::host::outline::{Member, Shape};
use abide_sdk::host::{Executable, hiding_values};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::form::{FORM_BYTES_MAX, aliased_members};
use super::history::member_of;
use super::search::{ObjectSource, SearchDepth, find_page_between};
use crate::check::rollback::shapes::{Effect, REQUIRED_MEMBER, Root, differences};
use crate::check::{CheckError, ExportPage, NewBuild, work};

/// Maximum number of remembered digests. The one that has not started for the longest time is forgotten first.
const DIGESTS_MAX: usize = 64;
/// The tables of unfinished work. A message moves from an outbox to an invocation, and from there to a dead letter.
const WORK_TABLES: [u8; 4] = [Outbox::TAG, Invocations::TAG, Letters::TAG, Schedules::TAG];

/// The arguments of one type that may have members, each under the name of its handler.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Arguments(Vec<Member>);

/// A member that a build lacks, while it adds an optional one to the same struct.
pub(super) struct RenamedMember {
    handler: String,
    /// For example `add().lines[].note`.
    pub(super) path: String,
    pub(super) new_name: String,
}

/// The meta group keeps this as JSON, so it must stay readable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ArgumentHistory {
    latest: Arguments,
    /// Identifies the arguments of the admitted builds, so that a rollback starts.
    digests: Vec<u64>,
}

impl Arguments {
    /// Runs the `Deserialize` of the arguments. Returns none if their description exceeds [`FORM_BYTES_MAX`].
    pub(super) fn of(code: &dyn Executable) -> Self {
        let Some(outline) = code.outline() else { return Self::default() };
        let mut handlers = Vec::new();
        for handler in outline.handlers {
            let Some(shape) = handler.argument.map(|argument| argument.recoverable_shape(None)) else { continue };
            if has_members(&shape) {
                let name = handler.name.to_owned();
                handlers.push(Member { names: vec![name.clone()], written: Some(name), is_required: false, shape });
            }
        }
        let arguments = Self(handlers);
        if arguments.json().len() > FORM_BYTES_MAX { Self::default() } else { arguments }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("shapes are JSON")
    }
}

impl ArgumentHistory {
    pub(super) fn push(&mut self, arguments: &Arguments) {
        let digest = xxh3_64(&arguments.json());
        self.digests.retain(|known| *known != digest);
        self.digests.insert(0, digest);
        self.digests.truncate(DIGESTS_MAX);
        self.latest.clone_from(arguments);
    }

    /// Compares `new` with the latest arguments, also under the names of their aliases.
    pub(super) fn renamed_members(&self, new: &Arguments) -> Vec<RenamedMember> {
        if self.digests.contains(&xxh3_64(&new.json())) {
            return Vec::new();
        }
        let aliased = aliased_members(&self.latest.0);
        let mut renamed = Vec::new();
        for old in self.latest.0.iter().chain(aliased.iter().flatten()) {
            if let Some(new) = new.0.iter().find(|new| new.names == old.names) {
                renamed.extend(renamed_in(&old.names[0], &old.shape, &new.shape));
            }
        }
        renamed
    }
}

fn has_members(shape: &Shape) -> bool {
    match shape {
        Shape::Struct { .. } => true,
        Shape::Option(inner) | Shape::List(inner) | Shape::Map(_, inner) => has_members(inner),
        Shape::Tuple(elements) => elements.iter().any(has_members),
        Shape::Enum(variants) => variants.iter().any(|variant| has_members(&variant.shape)),
        _ => false,
    }
}

fn renamed_in(handler: &str, old: &Shape, new: &Shape) -> Vec<RenamedMember> {
    fn owner(path: &str) -> Option<&str> {
        path.rsplit_once('.').map(|(owner, _)| owner)
    }
    let root = format!("{handler}()");
    let changes = differences(Root::Argument, &root, old, new);
    let is_required = |path: &str| changes.iter().any(|it| it.path == path && it.reason == REQUIRED_MEMBER);
    let mut added = differences(Root::Argument, &root, new, old);
    added.retain(|it| it.is_unknown_member() && !is_required(&it.path));

    let mut renamed = Vec::new();
    for lacked in changes.iter().filter(|it| it.effect == Effect::Dropped && it.is_unknown_member()) {
        if let Some(added) = added.iter().find(|added| owner(&added.path) == owner(&lacked.path)) {
            let new_name = member_of(&added.path).to_owned();
            renamed.push(RenamedMember { handler: handler.to_owned(), path: lacked.path.clone(), new_name });
        }
    }
    renamed
}

/// Returns the `renamed` members that stored work of `service` has. The search ends at the first page with one.
pub(super) async fn stored_members(
    source: &impl ObjectSource,
    registry: &Registry,
    service: &str,
    mut renamed: Vec<RenamedMember>,
) -> Result<Vec<RenamedMember>, CheckError> {
    if renamed.is_empty() {
        return Ok(renamed);
    }
    let build = NewBuild::of(registry.clone());
    let mut stored = BTreeSet::new();
    let mut is_affected = |page: &ExportPage| {
        let unread_members = || page.work.iter().flat_map(|work| work::unread_members(&build, service, work)).collect();
        let unread: Vec<_> = abide_host::hiding_panics(|| hiding_values(unread_members));
        for (handler, path) in unread {
            let is_same = |it: &&RenamedMember| it.handler == handler && member_of(&it.path) == member_of(&path);
            stored.extend(renamed.iter().filter(is_same).map(|member| member.path.clone()));
        }
        !stored.is_empty()
    };
    'search: for table in WORK_TABLES {
        for partition in (0..source.partitions()).map(PartitionId) {
            let bounds = (Bytes::from(vec![table]), Bytes::from(vec![table + 1]));
            if find_page_between(source, partition, bounds, SearchDepth::AllPages, &mut is_affected).await? {
                break 'search;
            }
        }
    }
    renamed.retain(|member| stored.contains(&member.path));
    Ok(renamed)
}
