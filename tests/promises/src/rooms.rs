//! Visitors who join, change their values and leave. Some stay in the end, and an auditor compares their lists.

use std::cell::RefCell;
use std::time::Duration;

use abide::Client;
use fastrand::Rng;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::check::{Breach, check_rooms};
use crate::history::{ListedVisitor, RemainingVisitor, RoomSnapshot};
use crate::lobby::Lobby;
use crate::round::{REQUEST_TIMEOUT, RETRY_INTERVAL, STALL_MAX};
use crate::wire::ClientHost;

/// No visitor stays in the last room.
const ROOMS: usize = 3;
const VISITORS: usize = 5;
const VISIT_MS_MAX: u64 = 2_000;
/// Near a member's grace, so that some rooms empty between two visits and others do not.
const ABSENCE_MS_MAX: u64 = 6_000;
const VALUE_GAP_MS_MAX: u64 = 200;
const AUDIT_INTERVAL: Duration = Duration::from_secs(1);

/// The visits of one round, on a cluster whose nodes bind [`Lobby`].
#[derive(Clone, Copy, Debug)]
pub struct RoomPlan {
    /// Also names the keys.
    pub seed: u64,
    /// The time in which visitors come and go.
    pub duration: Duration,
    /// Whether a client deletes one room and creates it again.
    pub has_deletion: bool,
}

impl RoomPlan {
    /// Runs the visitors, waits for `calm`, which is the end of the faults, and checks the rooms. The remaining
    /// visitors then leave.
    pub async fn run(self, cluster: &impl ClientHost, calm: impl Future<Output = ()>) -> Vec<Breach> {
        // The other clients of the round draw from the seed itself.
        let mut rng = Rng::with_seed(!self.seed);
        let mut homes = Vec::new();
        for visitor in 0..VISITORS {
            let stays = visitor == 0 || rng.u8(..3) > 0;
            homes.push(stays.then(|| rng.usize(..ROOMS - 1)));
        }
        let rooms = VisitedRooms::new(self, cluster, homes);

        let visitors: Vec<_> = (0..VISITORS).map(|visitor| rooms.run_visitor(visitor, rng.fork())).collect();
        let owner = rooms.run_owner(rng.fork());
        let audits = async {
            tokio::join!(biased; owner, rooms.change_values(rng), calm);
            let breaches = rooms.audit().await;
            if !breaches.is_empty() {
                return breaches;
            }
            // The memberships that have survived the faults must still carry values.
            (0..VISITORS).for_each(|visitor| rooms.raise_value(visitor));
            rooms.audit().await
        };
        tokio::select! {
            biased;
            breaches = audits => breaches,
            _ = join_all(visitors) => unreachable!("the first visitor stays"),
        }
    }

    /// Checks that all rooms report the end of their visits, after [`RoomPlan::run`] or after a restore.
    pub async fn audit_empty(self, cluster: &impl ClientHost) -> Vec<Breach> {
        VisitedRooms::new(self, cluster, Vec::new()).audit().await
    }
}

struct VisitedRooms<'a, C> {
    plan: RoomPlan,
    cluster: &'a C,
    start: Instant,
    nodes: RefCell<Rng>,
    /// By visitor: the room in which it stays in the end.
    homes: Vec<Option<usize>>,
    /// By visitor: its newest value.
    values: Vec<watch::Sender<u32>>,
    /// By visitor: the last list of its current visit, or an empty one.
    lists: RefCell<Vec<Vec<ListedVisitor>>>,
}

impl<'a, C: ClientHost> VisitedRooms<'a, C> {
    fn new(plan: RoomPlan, cluster: &'a C, homes: Vec<Option<usize>>) -> Self {
        Self {
            plan,
            cluster,
            start: Instant::now(),
            nodes: RefCell::new(Rng::with_seed(plan.seed)),
            values: homes.iter().map(|_| watch::Sender::new(0)).collect(),
            lists: RefCell::new(vec![Vec::new(); homes.len()]),
            homes,
        }
    }

    fn key(&self, room: usize) -> String {
        format!("{}.room{room}", self.plan.seed)
    }

    fn pick_node(&self) -> usize {
        self.nodes.borrow_mut().u16(..).into()
    }

    fn pick_time(&self, rng: &mut Rng) -> Instant {
        self.start + self.plan.duration * rng.u32(..=100) / 100
    }

    /// Visits random rooms, and then stays in its home for good. Returns only if it has none.
    async fn run_visitor(&self, visitor: usize, mut rng: Rng) {
        let home = self.homes[visitor];
        let last_move = if home.is_some() { self.pick_time(&mut rng) } else { self.start + self.plan.duration };
        let roam = async {
            loop {
                let stay = Duration::from_millis(rng.u64(1..=VISIT_MS_MAX));
                let _ = timeout(stay, self.visit(visitor, rng.usize(..ROOMS))).await;
                sleep(Duration::from_millis(rng.u64(1..=ABSENCE_MS_MAX))).await;
            }
        };
        let _ = timeout_at(last_move, roam).await;

        let Some(room) = home else { return };
        loop {
            self.visit(visitor, room).await;
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns when the membership fails, or its process ends. Dropping the future leaves.
    async fn visit(&self, visitor: usize, room: usize) {
        self.lists.borrow_mut()[visitor].clear();
        let key = self.key(room);
        let values = self.values[visitor].subscribe();
        let (sender, mut lists) = watch::channel(Vec::new());

        let member = self.cluster.ask(self.pick_node(), move |client| async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                _ = attend(client, key, visitor, values, &sender) => {}
            }
        });
        let receive = async {
            while lists.changed().await.is_ok() {
                self.lists.borrow_mut()[visitor] = lists.borrow_and_update().clone();
            }
        };
        tokio::join!(biased; member, receive);
        self.lists.borrow_mut()[visitor].clear();
    }

    fn raise_value(&self, visitor: usize) {
        self.values[visitor].send_modify(|value| *value += 1);
    }

    async fn change_values(&self, mut rng: Rng) {
        while self.start.elapsed() < self.plan.duration {
            self.raise_value(rng.usize(..VISITORS));
            sleep(Duration::from_millis(rng.u64(1..=VALUE_GAP_MS_MAX))).await;
        }
    }

    /// Prepares the rooms, while the first visitors may be there already. It may later replace one.
    async fn run_owner(&self, mut rng: Rng) {
        for room in 0..ROOMS {
            self.prepare(room).await;
        }
        if !self.plan.has_deletion {
            return;
        }

        sleep_until(self.pick_time(&mut rng)).await;
        let room = rng.usize(..ROOMS);
        let key = self.key(room);
        let remove = |client: Client| async move { client.object::<Lobby>(key).remove().await.is_ok() };
        let _ = timeout(REQUEST_TIMEOUT, self.cluster.ask(self.pick_node(), remove)).await;
        self.prepare(room).await;
    }

    /// Returns the room's reports, unless the request fails.
    async fn prepare(&self, room: usize) -> Option<Vec<bool>> {
        let key = self.key(room);
        let prepare = |client: Client| async move { client.object::<Lobby>(key).prepare().await.ok() };
        timeout(REQUEST_TIMEOUT, self.cluster.ask(self.pick_node(), prepare)).await.ok()??
    }

    fn remaining_in(&self, room: usize) -> Vec<RemainingVisitor> {
        let mut remaining = Vec::new();
        for visitor in (0..self.homes.len()).filter(|visitor| self.homes[*visitor] == Some(room)) {
            let own = ListedVisitor { visitor, value: Some(*self.values[visitor].borrow()) };
            remaining.push(RemainingVisitor { own, list: self.lists.borrow()[visitor].clone() });
        }
        remaining
    }

    /// Checks the rooms until they have settled, because departed members stay for their grace.
    async fn audit(&self) -> Vec<Breach> {
        let start = Instant::now();
        loop {
            sleep(AUDIT_INTERVAL).await;
            let mut rooms = Vec::new();
            for room in 0..ROOMS {
                let reports = self.prepare(room).await;
                rooms.push(RoomSnapshot { reports, remaining: self.remaining_in(room) });
            }

            let breaches = check_rooms(&rooms);
            let is_final = !breaches.iter().any(|breach| breach.promise.may_be_kept_later());
            if is_final || start.elapsed() > STALL_MAX {
                return breaches;
            }
        }
    }
}

/// Joins a room, sets each of `values`, and forwards its `lists` until the membership ends.
async fn attend(
    client: Client,
    key: String,
    visitor: usize,
    mut values: watch::Receiver<u32>,
    lists: &watch::Sender<Vec<ListedVisitor>>,
) -> Option<()> {
    let first = *values.borrow_and_update();
    let mut room = client.object::<Lobby>(key).visitors(visitor).join(first).await.ok()?;
    loop {
        tokio::select! {
            biased;
            changed = values.changed() => {
                changed.ok()?;
                let value = *values.borrow_and_update();
                room.set(&value).ok()?;
            }
            members = room.next() => {
                let members = members?.ok()?;
                let listed = members.iter().map(|member| ListedVisitor { visitor: member.info, value: member.value });
                lists.send_replace(listed.collect());
            }
        }
    }
}
