//! Clients that change and read wallets in transactions, and compete for unique values (invariants I36 to I41).
//!
//! | module | contents |
//! |---|---|
//! | `requests`, `orders` | the requests of clients and of operators |
//! | `operations` | the history that the clients observe |
//! | `serial` | the check of strict serializability |
//! | `settled` | the checks of the tables after all work has ended |

mod operations;
mod orders;
mod requests;
mod serial;
pub(crate) mod settled;

use std::time::Duration;

use abide::testing::cluster::SimulatedCluster;
use abide_model::view::RawView;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

pub(crate) use self::operations::WalletHistory;
use crate::canary::Canary;
use crate::monitor::Monitor;
use crate::operator::SimulatedOperator;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::violation::Check;

/// The time after which a client abandons its activity. The outcome of its request then stays unknown.
const ACTIVITY_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The time within which the activities of a burst start, in ms. It is shorter than most transactions.
const BURST_MS: u64 = 15;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(crate) struct TransactionLoad {
    activities: &'static [WalletActivity],
    /// Whether the check of strict serializability is the only one that judges the clients' history.
    checks_only_serializability: bool,
    /// Whether the operator pauses only the last wallet, so that later parts are held.
    pub(crate) pauses_last_wallet: bool,
}

#[derive(Clone, Copy, Debug)]
enum WalletActivity {
    Transfer,
    /// A transfer with a further part on a member.
    Enrol,
    /// A client or a turn sends a transfer.
    Dispatch,
    /// One object sends transactions on the same wallets, which must keep their order.
    #[cfg_attr(not(test), expect(dead_code, reason = "a redrive in the random mixes would change the order"))]
    DispatchInOrder,
    /// An exclusive flow awaits a transfer.
    Arrange,
    /// A turn outside of transactions.
    Touch,
    /// A transaction reads all wallets.
    Sum,
    /// Single reads, one after the other.
    Scan,
    /// A scan while the decision of a transaction is delayed.
    Stall,
    /// A turn sets unique values.
    Rename,
    /// An operator cancels, kills, pauses or resumes.
    Interrupt,
    Redrive,
    /// An operator erases or clears a member.
    Erase,
}

impl TransactionLoad {
    fn of(activities: &'static [WalletActivity]) -> Self {
        Self { activities, checks_only_serializability: false, pauses_last_wallet: false }
    }

    pub(crate) fn draw(seed: u64) -> Option<Self> {
        use WalletActivity::{
            Arrange, Dispatch, Enrol, Erase, Interrupt, Redrive, Rename, Scan, Stall, Sum, Touch, Transfer,
        };
        let mixes: [&[WalletActivity]; 3] = [
            &[Transfer, Transfer, Transfer, Dispatch, Touch, Sum, Scan, Stall, Interrupt, Interrupt, Redrive],
            &[Enrol, Enrol, Enrol, Rename, Rename, Dispatch, Sum, Interrupt, Erase, Redrive],
            &[Transfer, Transfer, Enrol, Dispatch, Arrange, Arrange, Touch, Sum, Scan, Rename, Interrupt, Erase],
        ];
        let mut rng = Rng::stream(seed, "transactions");
        rng.chance(3_333).then(|| Self::of(rng.pick(&mixes)))
    }

    pub(crate) fn aim(canary: Canary) -> Self {
        use WalletActivity::{Enrol, Interrupt, Stall, Sum, Transfer};
        Self::of(match canary {
            Canary::KillPrepared => &[Transfer, Interrupt],
            Canary::IgnorePrepared => &[Transfer, Stall],
            Canary::KeepClaims => &[Enrol],
            _ => &[Transfer, Transfer, Sum],
        })
    }

    /// Checks the clients' history against the final tables of all partitions.
    pub(crate) fn audit(self, history: &WalletHistory, views: &[&dyn RawView]) -> Check {
        let ledgers = settled::ledgers(views)?;
        serial::check_atomicity(&history.operations, &ledgers)?;
        if !self.checks_only_serializability {
            history.check_sums()?;
            history.check_single_reads()?;
        }
        serial::check_order(&history.operations, &ledgers)?;
        history.check_send_order(&ledgers[0].postings)?;
        settled::check_tables(views)
    }
}

pub(crate) struct WalletClients<'a> {
    pub(crate) scenario: Scenario,
    pub(crate) cluster: &'a SimulatedCluster,
    pub(crate) monitor: &'a Monitor,
}

impl WalletClients<'_> {
    /// Starts activities until the storm is over. They come in bursts, so that few of them cause many conflicts.
    pub(crate) async fn run(&self) {
        let Some(load) = self.scenario.transactions else { return };
        let mut rng = Rng::stream(self.scenario.seed, "wallets");
        // The operator's orders bypass the check of the feature level, so they wait for the first transaction.
        while !self.sum(&mut rng).await && !self.monitor.lock().is_calm {
            sleep(RETRY_INTERVAL).await;
        }
        while !self.monitor.lock().is_calm {
            let burst = (0..rng.range(3, 7)).map(|_| self.act(rng.pick(load.activities), rng.next()));
            let burst = join_all(burst);
            let _ = timeout(ACTIVITY_TIMEOUT, burst).await;
            sleep(rng.millis(1, 2 * self.scenario.think_ms)).await;
        }
    }

    async fn act(&self, activity: WalletActivity, seed: u64) {
        let rng = &mut Rng::stream(seed, "activity");
        sleep(rng.millis(0, BURST_MS)).await;
        match activity {
            WalletActivity::DispatchInOrder => self.dispatch_in_order(rng).await,
            WalletActivity::Transfer => self.transfer(None, rng).await,
            WalletActivity::Enrol => self.transfer(Some(self.any_member_part(rng)), rng).await,
            WalletActivity::Dispatch => self.dispatch(rng).await,
            WalletActivity::Arrange => self.arrange(rng).await,
            WalletActivity::Touch => self.touch(rng).await,
            WalletActivity::Sum => _ = self.sum(rng).await,
            WalletActivity::Scan => self.scan(rng).await,
            WalletActivity::Stall => self.scan_during_outage(rng).await,
            WalletActivity::Rename => self.rename(rng).await,
            WalletActivity::Interrupt => self.interrupt(rng).await,
            WalletActivity::Erase => self.erase(rng).await,
            WalletActivity::Redrive => {
                let place = rng.index(self.cluster.len());
                let operator = SimulatedOperator { cluster: self.cluster, monitor: self.monitor, place };
                operator.handle_letter(&settled::SERVICES, rng).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use abide::testing::cluster::ClusterPlan;
    use abide_api::ProblemKind;
    use abide_model::hold::HoldScope;

    use super::*;
    use crate::app::scripts::key_in_quarter;
    use crate::app::wallet::{Wallet, WalletPosting};
    use crate::run::play;
    use crate::violation::Invariant;
    use crate::workload::request;

    #[test]
    fn sends_behind_a_paused_wallet_raise_no_failure_rate() {
        let plan = ClusterPlan::new(abide::Registry::builder().bind::<Wallet>().build(), 1);
        let now = SimulatedCluster::run(plan, async |cluster| {
            let place = cluster.add(Duration::ZERO);
            sleep(Duration::from_secs(5)).await;
            let observed = cluster.with_engine(place, |engine| async move {
                let scope = HoldScope { service: "Wallet".into(), key: key_in_quarter(3), ..HoldScope::default() };
                engine.holds().pause(scope, String::new()).await.unwrap();
                for wallets in [[0, 1, 3], [0, 2, 3], [1, 2, 3]] {
                    let postings = wallets.map(|wallet| WalletPosting { wallet, ..WalletPosting::default() });
                    engine.send(request("Wallet", Some(key_in_quarter(0)), "dispatch", &postings)).await.unwrap();
                }
                sleep(Duration::from_secs(30)).await;
                engine.overview().now().await
            });
            observed.await.unwrap()
        });
        let has = |kind: ProblemKind| now.problems.iter().any(|problem| problem.kind == kind);
        assert!(has(ProblemKind::Held) && !has(ProblemKind::FailureRate), "{now:?}");
    }

    #[test]
    fn sends_behind_a_paused_wallet_keep_their_order_through_failovers() {
        use WalletActivity::{Arrange, DispatchInOrder, Interrupt, Transfer};
        let load =
            TransactionLoad::of(&[DispatchInOrder, DispatchInOrder, DispatchInOrder, Transfer, Arrange, Interrupt]);
        let mut counts = crate::EventCounts::default();
        for seed in 0..2 {
            let mut scenario = Scenario::aim(seed, Canary::SplitSums);
            scenario.transactions = Some(TransactionLoad { pauses_last_wallet: true, ..load });
            scenario.pauses_handlers = true;
            scenario.backs_up = true;
            scenario.node_count = 3;
            scenario.think_ms = 200;
            scenario.storm_ms = 10_000;
            scenario.calm_ms = 120_000;
            scenario.kill = 4_000;
            scenario.transfer = 5_000;
            let report = play(scenario);
            assert!(report.violation.is_none(), "{report:?}");
            counts.merge(&report.counts);
        }
        for event in ["held parts", "parked transactions", "crashes", "restored cuts"] {
            assert!(counts.get(event) > 0, "no seed reached {event}: {counts}");
        }
    }

    #[test]
    fn serializability_check_alone_rejects_broken_isolation() {
        for canary in [Canary::IgnorePrepared, Canary::SplitSums] {
            let violation = (0..8).find_map(|seed| {
                let mut scenario = Scenario::aim(seed, canary);
                scenario.canary = Some(canary);
                scenario.transactions.as_mut().unwrap().checks_only_serializability = true;
                play(scenario).violation
            });
            let violation = violation.unwrap_or_else(|| panic!("{canary:?} survived"));
            assert_eq!(violation.invariant, Invariant::I41Serializable, "{violation}");
            assert!(violation.text.contains("cycle"), "{violation}");
        }
    }
}
