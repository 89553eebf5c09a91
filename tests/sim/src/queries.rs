//! Clients that query the indexes of tickets, once or live (invariants I34 and I35).

mod oracle;
mod writes;

use std::cell::RefCell;
use std::future::pending;
use std::time::Duration;

use abide::testing::cluster::SimulatedCluster;
use abide_engine::engine::QueryCaller;
use abide_engine::request::{EngineError, Freshness};
use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{sleep, timeout};

use self::oracle::{TicketAnswer, TicketGroup, TicketQuery};
use self::writes::{TicketWriter, any_owner, any_rank, any_stage};
use crate::canary::Canary;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant, check};
use crate::watchers::leave_after;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct QueryClients<'a> {
    scenario: Scenario,
    cluster: &'a SimulatedCluster,
    monitor: &'a Monitor,
    writer: TicketWriter<'a>,
    subscribers: Vec<QuerySubscriber>,
}

struct QuerySubscriber {
    query: TicketQuery,
    /// The last answer, from any node.
    latest: RefCell<Option<TicketAnswer>>,
}

impl<'a> QueryClients<'a> {
    pub(crate) fn new(scenario: Scenario, cluster: &'a SimulatedCluster, monitor: &'a Monitor) -> Self {
        let mut rng = Rng::stream(scenario.seed, "live queries");
        // Subscribers with equal queries share their rounds when they meet on a node.
        let queries = [any_query(scenario, &mut rng), any_query(scenario, &mut rng)];
        let queries = queries.into_iter().cycle().take(scenario.indexes.map_or(0, |load| load.subscriber_count));
        let subscribers = queries.map(|query| QuerySubscriber { query, latest: RefCell::default() }).collect();
        Self { scenario, cluster, monitor, writer: TicketWriter { scenario, cluster, monitor }, subscribers }
    }

    pub(crate) async fn fill(&self) {
        if self.scenario.indexes.is_some_and(|load| load.has_long_backfills) {
            self.writer.fill().await;
        }
    }

    /// Writes and queries until the calm, and follows the live queries forever.
    pub(crate) async fn run(&self) -> Check {
        let Some(load) = self.scenario.indexes else { return pending().await };
        let requests = async {
            let mut rng = Rng::stream(self.scenario.seed, "queries");
            while !self.monitor.lock().is_calm {
                self.writer.change(rng.next()).await;
                // A follower is most likely to lag right after a write.
                if load.has_plain_queries {
                    let change = self.writer.change(rng.next());
                    tokio::join!(biased; self.read_two_pages(&mut rng), change);
                }
                sleep(rng.millis(1, 2 * self.scenario.think_ms)).await;
            }
        };
        let subscribers = join_all((0..self.subscribers.len()).map(|number| self.follow(number)));
        tokio::join!(biased; requests, self.writer.change_indexes(), subscribers);
        pending().await
    }

    /// Changes the answer of every live query.
    pub(crate) async fn change_answers(&self) {
        for (number, subscriber) in self.subscribers.iter().enumerate() {
            self.writer.set_with_retries(format!("{number}-final"), subscriber.query.first_values()).await;
        }
    }

    /// Checks that no index is being built or dropped, and that every live query shows the current state.
    pub(crate) fn check_current(&self) -> Check {
        let seen = self.monitor.lock();
        check(seen.indexing.is_empty(), Invariant::L10Indexes, || {
            format!("{:?} still build or drop an index", seen.indexing)
        })?;
        let model = &seen.history.model;
        self.subscribers.iter().try_for_each(|QuerySubscriber { query, latest }| {
            let latest = latest.borrow();
            let is_current = |answer| query.explains(answer, model, &mut oracle::moments(model));
            check(latest.as_ref().is_some_and(is_current), Invariant::L10Indexes, || {
                format!("the live {query:?} stays at {latest:?}")
            })
        })
    }

    async fn read_two_pages(&self, rng: &mut Rng) {
        let mut query = any_query(self.scenario, rng);
        query.after = self.find(&query, rng).await.and_then(|answer| answer.page_end());
        if query.after.is_some() && self.find(&query, rng).await.is_some() {
            self.monitor.count("second pages");
        }
    }

    /// Runs a query on a random node, and checks its answer.
    async fn find(&self, query: &TicketQuery, rng: &mut Rng) -> Option<TicketAnswer> {
        let freshness = if self.scenario.has(Canary::StaleQuery) { Freshness::Stale } else { Freshness::Linear };
        let request = query.request();
        let mut earliest = self.moments();
        let found = self.cluster.with_engine(rng.index(self.cluster.len()), |engine| async move {
            engine.indexes().find(request, QueryCaller::Trusted, freshness).await
        });
        let found = timeout(REQUEST_TIMEOUT, found).await.ok()?.ok()?;
        if let Err(error @ EngineError::Invalid { .. }) = &found {
            self.monitor.check(|_| Err(Invariant::I34Queries.violation(format!("{query:?} was refused: {error}"))));
        }
        let json = found.ok()?.to_json();
        self.monitor.count(match query.group {
            TicketGroup::Stage(_) => "queries",
            TicketGroup::Owner(_) => "queries of an added index",
        });
        Some(self.check_answer(Invariant::I34Queries, query, json.as_bytes(), &mut earliest))
    }

    /// Moves a subscriber from node to node until the calm.
    async fn follow(&self, number: usize) {
        let mut rng = Rng::stream(self.scenario.seed, &format!("subscriber {number}"));
        loop {
            let place = rng.index(self.cluster.len());
            let stay = rng.millis(1, self.scenario.watch_ms);
            tokio::select! {
                biased;
                () = self.subscribe(&self.subscribers[number], place) => sleep(rng.millis(1, 200)).await,
                () = leave_after(stay, self.monitor) => {}
            }
        }
    }

    /// Checks the answers of one subscription. Returns when it fails or its process ends.
    async fn subscribe(&self, QuerySubscriber { query, latest }: &QuerySubscriber, place: usize) {
        // The first answer is linearizable, so it is at least as new as all answers from earlier nodes.
        let mut earliest = self.moments();
        let (sender, mut answers) = unbounded_channel::<Bytes>();
        let request = query.request();
        let relay = self.cluster.with_engine(place, |engine| async move {
            let mut live = engine.indexes().watch(request, QueryCaller::Trusted).await.ok()?;
            loop {
                tokio::select! {
                    biased;
                    () = sender.closed() => return Some(()),
                    json = live.next() => sender.send(json.ok()?).ok()?,
                }
            }
        });
        let receive = async {
            while let Some(json) = answers.recv().await {
                self.monitor.count("live answers");
                latest.replace(Some(self.check_answer(Invariant::I35LiveQueries, query, &json, &mut earliest)));
            }
        };
        let _ = tokio::join!(biased; relay, receive);
    }

    fn check_answer(
        &self,
        invariant: Invariant,
        query: &TicketQuery,
        json: &[u8],
        earliest: &mut [usize],
    ) -> TicketAnswer {
        let answer = serde_json::from_slice(json).expect("an answer is a page or a count");
        self.monitor.check(|seen| {
            let model = &seen.history.model;
            check(query.explains(&answer, model, earliest), invariant, || {
                let now = oracle::moments(model);
                format!(
                    "{query:?} returned {answer:?}, which fits no state between the changes {earliest:?} and {now:?}"
                )
            })
        });
        answer
    }

    fn moments(&self) -> Vec<usize> {
        oracle::moments(&self.monitor.lock().history.model)
    }
}

fn any_query(scenario: Scenario, rng: &mut Rng) -> TicketQuery {
    // Only the new build declares the index of owners.
    let is_by_owner = scenario.deploy > 0 && rng.chance(4_000);
    TicketQuery {
        group: if is_by_owner { TicketGroup::Owner(any_owner(rng)) } else { TicketGroup::Stage(any_stage(rng)) },
        least_rank: rng.chance(3_000).then(|| any_rank(rng)),
        is_descending: rng.chance(5_000),
        is_count: rng.chance(2_500),
        limit: rng.pick(&[1, 3, 10]),
        after: None,
    }
}
