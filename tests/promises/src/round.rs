//! A round: concurrent clients use new keys, and an auditor then reads them until all accepted work has run.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use fastrand::Rng;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::app;
use crate::check::{Breach, check};
use crate::draw::{ClientMove, DELAY_MS_MAX, MoveSource};
use crate::history::{
    BinderAction, BinderUser, ClientOperation, ClientReply, Eraser, KEYS, KeyedAction, RequestMode, RoundTrip,
};
use crate::mix::{FeatureMix, MixedFeature};
use crate::restore::RestoredMoment;
use crate::rooms::RoomPlan;
use crate::wire::{self, BinderSelection, TestedCluster, WireRequests};

const CLIENTS: usize = 6;
/// Clients stop at this number of operations, because the cost of the check grows with its square.
const OPERATIONS_MAX: usize = 400;
/// The most requests that a client makes without a pause.
const BURST_MAX: usize = 8;
const TRIES_MAX: usize = 20;
/// Ends the audit of keys that never stop changing.
const AUDITS_MAX: usize = 500;
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(300);
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Accepted work counts as lost once the keys have not changed for this long.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub struct RoundPlan {
    /// Also names the keys, so each round on a cluster needs its own.
    pub seed: u64,
    pub mix: FeatureMix,
    /// The time in which clients begin operations.
    pub duration: Duration,
    /// The largest difference between the clocks of the nodes.
    pub clock_skew: Duration,
}

#[derive(Debug)]
pub struct RoundReport {
    pub history: Vec<ClientOperation>,
    /// The features that the clients drew.
    pub used: FeatureMix,
    pub breaches: Vec<Breach>,
}

impl RoundPlan {
    /// Seeds that are multiples of this number keep the whole mix. The others thin it out.
    pub const WHOLE_MIX_PERIOD: u64 = 4;

    /// Runs the clients, waits for `calm`, which is the end of the faults, and checks the history.
    pub async fn run(self, cluster: &impl TestedCluster, calm: impl Future<Output = ()>) -> RoundReport {
        let mut rng = Rng::with_seed(self.seed);
        let mix = if self.seed.is_multiple_of(Self::WHOLE_MIX_PERIOD) { self.mix } else { self.mix.thin_out(&mut rng) };
        let round = RunningRound {
            plan: self,
            cluster,
            start: Instant::now(),
            earlier: Duration::ZERO,
            latest: Cell::default(),
            nodes: RefCell::new(rng.fork()),
            history: RefCell::default(),
        };
        let users = [BinderUser::Ada, BinderUser::Bob].into_iter().cycle().take(CLIENTS);
        let clients = users.map(|user| round.run_client(MoveSource::new(rng.fork(), mix, user)));
        let clients = join_all(clients);

        let calm = calm.shared();
        let binders = async {
            let used = clients.await.into_iter().fold(FeatureMix::default(), FeatureMix::union);
            calm.clone().await;
            (used, round.audit().await)
        };
        let rooms = async { Some(Box::pin(self.rooms(mix)?.run(cluster, calm.clone())).await) };
        let ((mut used, mut breaches), room_breaches) = tokio::join!(biased; binders, rooms);
        if let Some(found) = room_breaches {
            used = used.with(MixedFeature::Presence);
            breaches.extend(found);
        }
        RoundReport { history: round.history.into_inner(), used, breaches }
    }

    fn rooms(self, mix: FeatureMix) -> Option<RoomPlan> {
        let has_deletion = mix.has(MixedFeature::Deletions);
        mix.has(MixedFeature::Presence).then_some(RoomPlan { seed: self.seed, duration: self.duration, has_deletion })
    }

    /// Audits a `cluster` that has just started from a backup of this round, and checks it against the round's
    /// `history` up to `moment`.
    pub async fn audit_restore(
        self,
        cluster: &impl TestedCluster,
        history: &[ClientOperation],
        moment: RestoredMoment,
    ) -> RoundReport {
        let round = RunningRound {
            plan: self,
            cluster,
            start: Instant::now(),
            earlier: moment.restored_at,
            latest: Cell::default(),
            nodes: RefCell::new(Rng::with_seed(self.seed)),
            history: RefCell::new(moment.rewind(history)),
        };
        let mut breaches = round.audit().await;
        if let Some(rooms) = self.rooms(self.mix) {
            breaches.extend(rooms.audit_empty(cluster).await);
        }
        RoundReport { history: round.history.into_inner(), used: FeatureMix::default(), breaches }
    }
}

struct RunningRound<'a, C> {
    plan: RoundPlan,
    cluster: &'a C,
    start: Instant,
    /// The time of the round that passed before `start`.
    earlier: Duration,
    latest: Cell<Duration>,
    nodes: RefCell<Rng>,
    history: RefCell<Vec<ClientOperation>>,
}

impl<C: TestedCluster> RunningRound<'_, C> {
    /// Returns a later time at each call, because virtual time stands still between most events.
    fn now(&self) -> Duration {
        self.latest.set((self.earlier + self.start.elapsed()).max(self.latest.get() + Duration::from_nanos(1)));
        self.latest.get()
    }

    fn pick_node(&self) -> usize {
        self.nodes.borrow_mut().u16(..).into()
    }

    /// Returns the features that the client used.
    async fn run_client(&self, mut source: MoveSource) -> FeatureMix {
        while self.start.elapsed() < self.plan.duration && self.history.borrow().len() < OPERATIONS_MAX {
            for _ in 0..source.rng.usize(1..=BURST_MAX) {
                let next = source.draw(&self.history.borrow());
                match next {
                    ClientMove::Repeat(id) => self.request(&[id]).await,
                    ClientMove::Begin(operations) => self.perform(operations).await,
                }
            }
            sleep(self.plan.duration * source.rng.u32(1..=150) / 1_000).await;
        }
        source.used
    }

    async fn perform(&self, operations: Vec<ClientOperation>) {
        let first = self.history.borrow().len();
        let mut open: Vec<_> = (first..first + operations.len()).collect();
        self.history.borrow_mut().extend(operations);
        for _ in 0..TRIES_MAX {
            self.request(&open).await;
            open.retain(|id| self.needs_retry(*id));
            if open.is_empty() {
                return;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn needs_retry(&self, id: usize) -> bool {
        let operation = &self.history.borrow()[id];
        match operation.trips.last().map(|trip| &trip.reply) {
            Some(ClientReply::Busy) => true,
            Some(ClientReply::Unknown) => operation.idempotency_key.is_some(),
            _ => false,
        }
    }

    /// Sends the operations in one request, and records the replies.
    async fn request(&self, ids: &[usize]) {
        let round = self.plan.seed;
        let ClientOperation { user, mode, .. } = self.history.borrow()[ids[0]];
        let KeyedAction { key, action } = self.history.borrow()[ids[0]].parts[0];
        let start = self.now();
        let replies = match action {
            BinderAction::EraseKey(Eraser::Operator) => {
                vec![self.erase(BinderSelection::Key(app::key_name(round, key))).await]
            }
            BinderAction::ErasePrefix(Eraser::Operator) => {
                vec![self.erase(BinderSelection::Prefix(app::prefix(round))).await]
            }
            _ => {
                let items = ids.iter().map(|id| wire::encode(round, *id, &self.history.borrow()[*id])).collect();
                self.submit(user, WireRequests { mode, items }).await
            }
        };
        let end = self.now();
        assert_eq!(replies.len(), ids.len(), "each item has a reply");
        for (id, reply) in ids.iter().zip(replies) {
            self.history.borrow_mut()[*id].trips.push(RoundTrip { start, end, reply });
        }
    }

    async fn submit(&self, user: BinderUser, requests: WireRequests) -> Vec<ClientReply> {
        let unknown = vec![ClientReply::Unknown; requests.count()];
        timeout(REQUEST_TIMEOUT, self.cluster.submit(self.pick_node(), user, requests)).await.unwrap_or(unknown)
    }

    async fn erase(&self, keys: BinderSelection) -> ClientReply {
        timeout(REQUEST_TIMEOUT, self.cluster.erase(self.pick_node(), keys)).await.unwrap_or(ClientReply::Unknown)
    }

    async fn audit(&self) -> Vec<Breach> {
        let reads: Vec<_> = (0..KEYS).map(|key| KeyedAction { key, action: BinderAction::Read }).collect();
        let mut previous = None;
        let mut changed_at = Instant::now();
        loop {
            // The first pause gives cancelled and erased timers the time to fire.
            sleep(Duration::from_millis(DELAY_MS_MAX).max(changed_at.elapsed() / 2)).await;
            self.perform(vec![ClientOperation::new(BinderUser::Auditor, RequestMode::Call, reads.clone())]).await;
            let history = self.history.borrow();
            let reply = history.last().and_then(ClientOperation::acknowledgement).map(|trip| trip.reply.clone());
            if reply.is_some() && reply != previous {
                previous = reply;
                changed_at = Instant::now();
            }
            let breaches = check(&history, self.plan.clock_skew);
            let is_final = !breaches.iter().any(|breach| breach.promise.may_be_kept_later());
            if is_final || changed_at.elapsed() > STALL_MAX || history.len() > OPERATIONS_MAX + AUDITS_MAX {
                return breaches;
            }
        }
    }
}
