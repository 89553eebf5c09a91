//! A simulated computer of a cluster: two disks and a clock, and on them one process after the other.

use std::collections::BTreeSet;
use std::future::pending;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use abide_host::{Host, HostSettings};
use abide_model::codec;
use abide_model::command::NodeInfo;
use abide_model::id::{NodeId, ReplicaId};
use abide_partition::ELECTION_TICKS;
use abide_storage::{MemLog, MemState};
use futures_util::future::{Either, select};
use tokio::sync::watch;
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::network::{Network, NetworkSender};
use super::process::{ProcessTasks, follow};
use super::{ClusterPlan, Inner, REPLICAS};
use crate::clock::{self, NodeClocks};
use crate::cluster::wire::{Join, NodeAddress, PeerRequest, PeerResponse, Request};
use crate::cluster::{Cluster, FrameSender, PeerRequester};
use crate::driver::{
    Driver, DriverHandle, DriverSettings, FOUNDER, Fatal, Sending, SnapshotSender, Surroundings, Writers,
};
use crate::engine::{Engine, PeerAccess};
use crate::health::Health;
use crate::membership::PeerService;
use crate::membership::announce::announce_to_meta;
use crate::membership::{controller, join};
use crate::shutdown::Stop;
use crate::tasks::Tasks;
use crate::transport::{loan, transfer};

/// The longest that it takes until a process sees what has arrived.
const STEP: Duration = Duration::from_millis(1);
/// The id of every simulated cluster.
const CLUSTER: &str = "cl_simulated";
/// Longest time for which handlers run between two that block.
const BETWEEN_BLOCKS: Duration = Duration::from_secs(4);
/// How long a node that joins waits before it asks again.
const PAUSE: Duration = Duration::from_millis(300);

/// Its place among the others, and what survives its processes.
pub(super) struct Machine {
    log: MemLog,
    state: MemState,
    /// Given by the cluster, once it has joined.
    pub(super) node: Option<NodeId>,
    seeds: Vec<NodeAddress>,
    /// How far its system's clock is ahead of the simulation's, in ms.
    pub(super) ahead_ms: u64,
    pub(super) process: Option<Process>,
}

/// The way into a process.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) engine: Engine,
    pub(super) tasks: ProcessTasks,
    pub(super) clocks: Arc<NodeClocks>,
    /// Until when its handlers block.
    pub(super) blocks: watch::Sender<Instant>,
}

impl Machine {
    pub(super) fn new(ahead_ms: u64) -> Self {
        Self { log: MemLog::new(), state: MemState::new(), node: None, seeds: Vec::new(), ahead_ms, process: None }
    }

    /// Kills the process and discards unsynced data.
    pub(super) fn lose_power(&mut self, network: &Network) {
        if let Some(process) = self.process.take() {
            process.tasks.end();
        }
        if let Some(node) = self.node {
            network.close(node);
        }
        self.log.crash(0);
        self.state.crash(0);
    }
}

/// Starts a process of the machine at `place`; one without a place in the cluster founds it or joins it first. Ends with the
/// process, and says why: only a disk that failed ends one from inside.
pub(super) async fn run(world: Rc<Inner>, place: usize, boot: u64) -> Fatal {
    let ahead_ms = world.machines.borrow()[place].ahead_ms;
    let clocks = NodeClocks::new(ahead_ms);
    follow(Arc::clone(&clocks), start_and_run(world, place, boot, clocks)).await
}

async fn start_and_run(world: Rc<Inner>, place: usize, boot: u64, clocks: Arc<NodeClocks>) -> Fatal {
    let ClusterPlan { registry, partitions, retention, seed, .. } = &world.plan;
    let info = info(place);
    let (node, seeds) = world.identify(place, &info).await;
    let (log, state) = {
        let machine = &world.machines.borrow()[place];
        (machine.log.clone(), Arc::new(machine.state.clone()))
    };
    let tasks = ProcessTasks::new(Arc::clone(&clocks));
    let way = Arc::new(NetworkSender { network: world.network.clone(), node });
    let host_settings = HostSettings {
        partitions: *partitions,
        threads: world.plan.threads,
        retention: *retention,
        suspend_after: world.plan.suspend_after,
        turn_bytes: world.turn_bytes(),
        clock: clock::now,
        seed: Some(seed.wrapping_add(boot)),
        ..HostSettings::default()
    };
    let (handle, events) = DriverHandle::new(host_settings.mailbox);
    let handlers = LocalSet::new();
    let host = {
        let _entered = handlers.enter();
        Host::start_in_place(registry, &handle, host_settings).expect("the settings are in range")
    };
    let cluster = Cluster::new(node);
    let service = PeerService::new(handle.clone(), Health::default(), false);
    world.network.open(node, boot, service.clone(), tasks.clone());
    let settings = DriverSettings {
        partitions: *partitions,
        node,
        meta: true,
        overlay_bytes: world.plan.overlay_bytes,
        checkpoint_interval: world.plan.checkpoint_interval,
        tail_bytes: world.plan.tail_bytes,
        election_ticks: election_ticks(node),
        attempts: 10_000,
        retention: *retention,
        writers: Writers::InPlace,
        evidence: None,
        bounds: world.bounds(),
        finished_bytes: 8 << 20,
        start: boot,
    };
    let surroundings = Surroundings {
        events,
        host: host.handle(),
        cluster: cluster.clone(),
        post: Some(Arc::clone(&way) as Arc<dyn FrameSender>),
        snapshots: Some(sender(&world, node, &tasks)),
        lender: Some(loan::lender(Tasks::Simulated(tasks.clone()), Arc::clone(&way) as Arc<dyn PeerRequester>, node)),
        unsaved: None,
        deployments: None,
    };
    let mut driver = match Driver::open(log.clone(), &state, settings, surroundings, registry) {
        Ok(driver) => driver,
        Err(fatal) => return fatal,
    };
    driver.watch(Arc::new(world.breaker.clone()));
    if let Err(fatal) = driver.lead() {
        return fatal;
    }
    let leader_patience = world.plan.leader_patience;
    let others = PeerAccess { requester: way.clone(), runtime: Tasks::Simulated(tasks.clone()), leader_patience };
    let engine = Engine::new(
        registry.clone(),
        handle.clone(),
        host.handle(),
        *partitions,
        *retention,
        cluster.clone(),
        Some(others),
    );
    engine.watch(Arc::new(world.breaker.clone()));
    service.open(engine.clone());
    tasks.spawn(belong(engine.clone(), node, info, seeds, *partitions));
    tasks.spawn(controller::run(engine.clone(), way, Stop::default()));
    let (blocks, blocked) = watch::channel(Instant::now());
    world.machines.borrow_mut()[place].process = Some(Process { engine, tasks, clocks, blocks });
    let steps = pin!(drive(driver, &world, log));
    match select(steps, pin!(run_handlers(handlers, &world, blocked))).await {
        Either::Left((fatal, _)) => fatal,
        // The handlers have nothing to do for ever; the driver goes on.
        Either::Right(((), steps)) => steps.await,
    }
}

/// The library draws from a range by a chance of its own, so there is none. Nodes that stood at the same time would do so for
/// ever.
fn election_ticks(node: NodeId) -> (usize, usize) {
    let (least, most) = ELECTION_TICKS;
    let ticks = least + node.0 as usize % (most - least);
    (ticks, ticks)
}

/// Runs handlers, which block now and then, and when they are told to: meanwhile nothing that the node tells them is heard.
async fn run_handlers(mut handlers: LocalSet, world: &Inner, mut blocked: watch::Receiver<Instant>) {
    loop {
        let by_itself = async {
            match world.plan.block.is_zero() {
                true => pending().await,
                false => sleep(world.draw(BETWEEN_BLOCKS)).await,
            }
        };
        tokio::select! {
            biased;
            Ok(()) = blocked.changed() => {
                let until = *blocked.borrow_and_update();
                sleep_until(until).await;
            }
            () = &mut handlers => return,
            () = by_itself => sleep(world.draw(world.plan.block)).await,
        }
    }
}

/// Steps of the driver, whenever there is something to do. While the disk syncs, it stands still.
async fn drive(mut driver: Driver<MemLog, MemState>, world: &Inner, log: MemLog) -> Fatal {
    loop {
        if driver.time_to_turn().is_zero() {
            let syncs = log.syncs();
            if let Err(fatal) = driver.step() {
                return fatal;
            }
            if log.syncs() > syncs {
                sleep(world.draw(world.plan.sync)).await;
            }
        }
        sleep(STEP).await;
    }
}

/// Makes the node known to the others, and the others to it, as a real node does.
async fn belong(engine: Engine, node: NodeId, info: NodeInfo, seeds: Vec<NodeAddress>, partitions: u32) {
    let cluster = engine.cluster().clone();
    if node == FOUNDER && cluster.wanted().nodes.len() <= 1 {
        while join::found(&engine, CLUSTER, partitions, info.clone(), REPLICAS).await.is_err() {
            sleep(PAUSE).await;
        }
    }
    let follow = async {
        let mut changes = cluster.changes();
        loop {
            let mut known: BTreeSet<NodeId> = cluster.wanted().nodes.keys().copied().collect();
            if known.is_empty() {
                known.extend(seeds.iter().map(|seed| NodeId(seed.node)));
            }
            known.remove(&node);
            cluster.set_contacts(known);
            if changes.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::join!(announce_to_meta(&engine, node, info), follow);
}

fn info(place: usize) -> NodeInfo {
    NodeInfo {
        store_uuid: format!("store-{place}"),
        address: format!("node-{place}:5122"),
        features: codec::features(),
        ..NodeInfo::default()
    }
}

impl Inner {
    /// Returns the id of the node at `place` and the nodes that admitted it.
    async fn identify(&self, place: usize, info: &NodeInfo) -> (NodeId, Vec<NodeAddress>) {
        if place == 0 {
            self.machines.borrow_mut()[place].node = Some(FOUNDER);
        }
        let mut others = (0..self.machines.borrow().len()).cycle();
        loop {
            let known = {
                let machine = &self.machines.borrow()[place];
                machine.node.map(|node| (node, machine.seeds.clone()))
            };
            if let Some(known) = known {
                return known;
            }
            let asked = others.next().and_then(|other| self.machines.borrow()[other].node);
            let NodeInfo { store_uuid, address, features, .. } = info.clone();
            let join = Join { store_uuid, address, features, ..Join::default() };
            if let Some(asked) = asked
                && let Ok(PeerResponse::Joined(joined)) =
                    self.network.ask(None, asked, Request { ask: Some(PeerRequest::Join(join)) }).await
            {
                let machine = &mut self.machines.borrow_mut()[place];
                (machine.node, machine.seeds) = (Some(NodeId(joined.node)), joined.nodes);
            } else {
                sleep(PAUSE).await;
            }
        }
    }
}

/// Sends snapshots over the simulated network: read at once, and taken by the real receiver.
fn sender(world: &Inner, node: NodeId, tasks: &ProcessTasks) -> SnapshotSender {
    let (network, tasks) = (world.network.clone(), tasks.clone());
    Arc::new(move |sending: Sending| {
        let network = network.clone();
        tasks.spawn(async move {
            let Sending { message, exported, arrived } = sending;
            let to = ReplicaId::from_u64(message.to).node;
            let (header, parts) = transfer::packed(message, &exported);
            let sent = match parts {
                Ok(parts) => network.stream(node, to, header, parts).await,
                Err(error) => Err(error),
            };
            if sent.is_err() {
                sleep(transfer::PAUSE_AFTER_FAILURE).await;
            }
            // A replica that does not lead any more does not listen.
            let _ = arrived.send(sent.is_ok());
        });
    })
}
