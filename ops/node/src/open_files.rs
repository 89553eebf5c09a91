//! Divides the process's limit of open files, so that clients cannot take the descriptors that storage needs.
//!
//! Half of the limit, within fixed bounds, is reserved for the databases, other nodes, deployments, snapshots and
//! handlers. The admin listener and the ingress share the rest.

use abide_ingress::listener::ConnectionLimit;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const RESERVE_MIN: usize = abide_storage::OPEN_FILES_MAX + 192;
const RESERVE_MAX: usize = 4_096;
const ADMIN_CONNECTIONS_MAX: usize = 256;
const REFUSALS_MAX: usize = 64;
/// The soft limit to request if the hard limit is refused. macOS reports an unlimited hard limit, but may grant only
/// this.
const FALLBACK_LIMIT: u64 = 10_240;

#[derive(Clone, Copy, Debug)]
pub(crate) struct FileBudget {
    pub(crate) ingress: ConnectionLimit,
    pub(crate) admin: ConnectionLimit,
    /// Maximum connections from other nodes. They are part of the reserve.
    pub(crate) peers: usize,
}

impl FileBudget {
    /// Raises the soft limit to the hard limit and divides it. Warns if the ingress gets fewer than `connections_max`.
    pub(crate) fn claim(connections_max: usize) -> Self {
        let limit = raise_limit();
        let budget = Self::divide(limit, connections_max);
        if budget.ingress.open < connections_max {
            tracing::warn!(
                "the limit of {limit} open files allows only {} client connections, but `ingress.connections_max` is \
                 {connections_max}; raise the hard limit (`ulimit -Hn`, or `LimitNOFILE` in systemd)",
                budget.ingress.open
            );
        }
        budget
    }

    fn divide(limit: usize, connections_max: usize) -> Self {
        // A very low limit still leaves clients a quarter, because small databases keep few files open.
        let reserve = (limit / 2).clamp(RESERVE_MIN, RESERVE_MAX).min(limit / 4 * 3);
        let clients = limit - reserve;
        let refusals = (clients / 16).min(REFUSALS_MAX);
        let admin = (clients / 8).min(ADMIN_CONNECTIONS_MAX);
        Self {
            ingress: ConnectionLimit { open: connections_max.min(clients - admin - 2 * refusals), refusals },
            admin: ConnectionLimit { open: admin, refusals },
            peers: reserve / 8,
        }
    }
}

/// Returns the resulting soft limit.
fn raise_limit() -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let set = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    if set(maximum).is_err() && current.is_some_and(|current| current < FALLBACK_LIMIT) {
        let _ = set(Some(FALLBACK_LIMIT));
    }
    getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_grows_with_the_limit_up_to_the_setting() {
        for (limit, expected) in
            [(256, (48, 8, 24)), (1_024, (384, 64, 64)), (14_480, (10_000, 256, 512)), (usize::MAX, (10_000, 256, 512))]
        {
            let budget = FileBudget::divide(limit, 10_000);
            assert_eq!((budget.ingress.open, budget.admin.open, budget.peers), expected, "{limit}");
        }
    }
}
