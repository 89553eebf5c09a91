//! A simulated machine: two disks, a clock and successive processes.

use std::collections::BTreeSet;
use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use abide_host::locality::Locality;
use abide_host::{Host, HostSettings};
use abide_model::codec;
use abide_model::command::NodeInfo;
use abide_model::id::{NodeId, ReplicaId};
use abide_partition::ELECTION_TICKS;
use abide_sdk::Registry;
use abide_storage::{MemLog, MemState};
use futures_util::future::{Either, select, select_all};
use tokio::sync::{oneshot, watch};
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::hooks::{HookedLog, HookedState, MachineHooks};
use super::network::{Network, NetworkSender};
use super::process::{ProcessTasks, follow};
use super::{CLUSTER_ID, ClusterPlan, FaultProbe, Inner, PartitionBuilds, REPLICAS};
use crate::archive::Archive;
use crate::check::admission::{Admission, IncompatibleTypes};
use crate::clock::{self, NodeClocks};
use crate::cluster::wire::{Join, NodeAddress, PeerRequest, PeerResponse, Request};
use crate::cluster::{Cluster, FrameSender, LogBackupSettings, PeerRequester};
use crate::driver::{
    Driver, DriverHandle, DriverSettings, FOUNDER, Fatal, Sending, SnapshotSender, Surroundings, Unsaved,
};
use crate::engine::{Engine, PeerAccess};
use crate::headless::in_place_settings;
use crate::health::Health;
use crate::membership::PeerService;
use crate::membership::announce::announce_to_meta;
use crate::membership::{controller, join};
use crate::shutdown::Stop;
use crate::tasks::Tasks;
use crate::transport::{delegation, transfer};

/// The interval at which a driver polls its queues.
const STEP: Duration = Duration::from_millis(1);
/// The longest time between two periods in which handlers block.
const BETWEEN_BLOCKS: Duration = Duration::from_secs(4);
/// The pause between attempts to found or join the cluster.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct ClusterMachine {
    log: MemLog,
    state: MemState,
    /// The number of times that the disks were replaced.
    replacements: u32,
    hooks: MachineHooks,
    pub(super) paused_until: Option<Instant>,
    pub(super) sync_delay: Duration,
    /// `None` until the machine has joined.
    pub(super) node: Option<NodeId>,
    seeds: Vec<NodeAddress>,
    /// The offset of the system clock.
    pub(super) ahead_ms: u64,
    /// The code of the next process.
    pub(super) registry: Registry,
    /// The fingerprint of that code.
    pub(super) build: u64,
    pub(super) process: Option<NodeProcess>,
    pub(super) refusal: Option<IncompatibleTypes>,
}

pub(super) enum ProcessExit {
    Failed(Fatal),
    Refused(IncompatibleTypes),
}

#[derive(Clone)]
pub(super) struct NodeProcess {
    pub(super) engine: Engine,
    pub(super) tasks: ProcessTasks,
    pub(super) clocks: Arc<NodeClocks>,
    /// The time until which the handlers block.
    pub(super) blocks: watch::Sender<Instant>,
}

impl ClusterMachine {
    pub(super) fn new(ahead_ms: u64, plan: &ClusterPlan, hooks: MachineHooks) -> Self {
        Self {
            log: MemLog::new(),
            state: MemState::new(),
            replacements: 0,
            node: (hooks.place == 0).then_some(FOUNDER),
            hooks,
            paused_until: None,
            sync_delay: Duration::ZERO,
            seeds: Vec::new(),
            ahead_ms,
            registry: plan.registry.clone(),
            build: plan.build,
            process: None,
            refusal: None,
        }
    }

    pub(super) fn replace_disks(&mut self, keeps_id: bool) -> Option<NodeId> {
        self.log = MemLog::new();
        self.state = MemState::new();
        if keeps_id {
            return self.node;
        }
        self.replacements += 1;
        self.node.take()
    }

    /// Kills the process and discards unsynced data.
    pub(super) fn lose_power(&mut self, network: &Network) {
        if let Some(process) = self.process.take() {
            process.tasks.end();
        }
        if let Some(node) = self.node {
            network.close(node);
        }
        self.paused_until = None;
        self.hooks.hooks.crash(self.hooks.place, &mut self.log, &self.state);
    }
}

/// Runs a process at `place`, after founding or joining the cluster if necessary. Returns the error that ended it.
pub(super) async fn run(world: Rc<Inner>, place: usize, boot: u64) -> ProcessExit {
    let ahead_ms = world.machines.borrow()[place].ahead_ms;
    let clocks = NodeClocks::new(ahead_ms);
    let (refuse, refused) = oneshot::channel();
    tokio::select! {
        biased;
        Ok(refusal) = refused => ProcessExit::Refused(refusal),
        fatal = follow(Arc::clone(&clocks), start_and_run(world, place, boot, clocks, refuse)) => ProcessExit::Failed(fatal),
    }
}

async fn start_and_run(
    world: Rc<Inner>,
    place: usize,
    boot: u64,
    clocks: Arc<NodeClocks>,
    refuse: oneshot::Sender<IncompatibleTypes>,
) -> Fatal {
    let ClusterPlan { partitions, retention, seed, .. } = &world.plan;
    let registry = &world.machines.borrow()[place].registry.clone();
    let build = world.machines.borrow()[place].build;
    let info = info(place, world.machines.borrow()[place].replacements);
    let (node, seeds) = world.identify(place, &info).await;
    let (log, state, hooks) = {
        let machine = &world.machines.borrow()[place];
        (
            machine.log.clone(),
            Arc::new(HookedState(machine.state.clone(), machine.hooks.clone())),
            machine.hooks.clone(),
        )
    };
    let tasks = ProcessTasks::new(Arc::clone(&clocks));
    let peers = Arc::new(NetworkSender { network: world.network.clone(), node, hooks: hooks.clone() });
    let host_settings = HostSettings {
        partitions: *partitions,
        threads: world.plan.threads,
        locality: Locality::new(world.plan.drivers),
        retention: *retention,
        suspend_after: world.plan.suspend_after,
        idle: world.plan.idle,
        turn_bytes: world.turn_bytes(),
        clock: clock::now,
        seed: Some(seed.wrapping_add(boot)),
        ..HostSettings::default()
    };
    let (handle, events) = DriverHandle::for_drivers(world.plan.drivers, host_settings.mailbox);
    let handlers = LocalSet::new();
    let host = {
        let _entered = handlers.enter();
        Host::start_in_place(registry, &handle, host_settings).expect("the settings are in range")
    };
    if world.plan.admits_types {
        host.handle().containment().holds().await_admission();
    }
    let cluster = Cluster::new(node);
    cluster.set_own_address(&info.address, boot);
    if let Some(backups) = &world.plan.backups {
        let folder = backups.folder.join(&info.store_uuid);
        std::fs::create_dir_all(&folder).expect("the plan's folder is writable");
        let settings =
            LogBackupSettings { window: backups.window, has_key: true, is_plain: false, folder: Some(folder) };
        cluster.enable_log_backup(settings).expect("the plan's folder is readable");
    }
    let service = PeerService::new(handle.clone(), Health::default(), false);
    world.network.open(node, boot, service.clone(), tasks.clone());
    let settings = DriverSettings {
        node,
        build,
        meta: true,
        overlay_bytes: world.plan.overlay_bytes,
        checkpoint_interval: world.plan.checkpoint_interval,
        tail_bytes: world.plan.tail_bytes,
        expiry_pause_ms: world.plan.expiry_pause_ms,
        election_ticks: election_ticks(place),
        bounds: world.bounds(),
        ..in_place_settings(*partitions, *retention, boot)
    };
    let unsaved = Unsaved::default();
    let surroundings = Surroundings {
        events,
        host: host.handle(),
        cluster: cluster.clone(),
        frames: Some(Arc::clone(&peers) as Arc<dyn FrameSender>),
        snapshots: Some(sender(&world, node, &tasks)),
        delegator: Some(delegation::delegator(
            Tasks::from(tasks.clone()),
            Arc::clone(&peers) as Arc<dyn PeerRequester>,
            node,
        )),
        unsaved: Some(unsaved.clone()),
        deployments: None,
    };
    let opened =
        Driver::open_all(Box::new(HookedLog(log.clone(), hooks.clone())), state, settings, surroundings, registry);
    let mut drivers = match opened {
        Ok(drivers) => drivers,
        Err(fatal) => return fatal,
    };
    if let Some(level) = world.plan.restored_level
        && let Err(fatal) = Driver::adopt_restored_level(&mut drivers, &cluster, level)
    {
        return fatal;
    }
    let containment = host.handle().containment().clone();
    let report = |driver: &Driver| {
        hooks.hooks.after_pass(place, &log, &driver.inspect().partitions().collect::<Vec<_>>());
        hooks.hooks.holds(place, containment.holds());
        if world.plan.backups.is_none() {
            hooks.report_cuts(node, &unsaved);
        }
    };
    for driver in &mut drivers {
        driver.watch(Arc::new(FaultProbe { machine: Some(hooks.clone()), ..world.probe.clone() }));
        let started = driver.lead();
        report(driver);
        if let Err(fatal) = started {
            return fatal;
        }
    }
    let leader_patience = world.plan.leader_patience;
    let others = PeerAccess { requester: peers.clone(), runtime: Tasks::from(tasks.clone()), leader_patience };
    let engine = Engine::new(
        registry.clone(),
        handle.clone(),
        host.handle(),
        *partitions,
        *retention,
        cluster.clone(),
        Some(others),
    );
    engine.set_probe(Arc::new(world.probe.clone()));
    service.open(engine.clone());
    tasks.spawn(announce(engine.clone(), node, info, seeds, *partitions, world.plan.partition_builds));
    tasks.spawn(controller::run(engine.clone(), peers, Stop::default()));
    tasks.spawn(engine.indexes().clone().declare(Stop::default()));
    tasks.spawn(engine.presence().clone().run(Stop::default()));
    if world.plan.admits_types {
        let admission = Admission::new(&engine);
        tasks.spawn(async move {
            match admission.decide().await {
                Ok(()) => admission.record().await,
                Err(refusal) => drop(refuse.send(refusal)),
            }
        });
    }
    if let Some(backups) = &world.plan.backups {
        let store = (backups.connect)(place);
        let archive = Archive::simulate(
            store,
            CLUSTER_ID,
            *partitions,
            engine.cluster().clone(),
            engine.driver().clone(),
            unsaved.clone(),
        );
        tasks.spawn(archive);
    }
    let (blocks, blocked) = watch::channel(Instant::now());
    // The machine's clock may have been set while the process was joining.
    clocks.set_ahead(world.machines.borrow()[place].ahead_ms);
    world.machines.borrow_mut()[place].process = Some(NodeProcess { engine, tasks, clocks, blocks });
    let loops = drivers.into_iter().map(|driver| Box::pin(drive(driver, &world, place, &report)));
    let steps = pin!(async { select_all(loops).await.0 });
    match select(steps, pin!(run_handlers(handlers, &world, place, blocked))).await {
        Either::Left((fatal, _)) => fatal,
        // The host has stopped, but the drivers continue.
        Either::Right(((), steps)) => steps.await,
    }
}

/// Returns a fixed timeout, because raft-rs would draw from a range with its own random source. It differs between
/// machines to avoid endless split votes. Node numbers would collide, because they grow with each lost disk.
fn election_ticks(place: usize) -> (usize, usize) {
    let (least, most) = ELECTION_TICKS;
    let ticks = least + (place + 1) % (most - least);
    (ticks, ticks)
}

/// Polls the handlers, except during random or ordered periods in which they block.
async fn run_handlers(mut handlers: LocalSet, world: &Inner, place: usize, mut blocked: watch::Receiver<Instant>) {
    loop {
        let by_itself = async {
            match world.plan.block.is_zero() {
                true => pending().await,
                false => sleep(world.draw(BETWEEN_BLOCKS)).await,
            }
        };
        let run = poll_fn(|cx| {
            world.plan.hooks.before_handlers(place);
            Pin::new(&mut handlers).poll(cx)
        });
        tokio::select! {
            biased;
            Ok(()) = blocked.changed() => {
                let until = *blocked.borrow_and_update();
                sleep_until(until).await;
            }
            () = run => return,
            () = by_itself => sleep(world.draw(world.plan.block)).await,
        }
    }
}

/// Runs a pass whenever the driver has work. The driver stalls during each sync of a healthy disk.
async fn drive(mut driver: Driver, world: &Inner, place: usize, report: impl Fn(&Driver)) -> Fatal {
    let log = world.machines.borrow()[place].log.clone();
    loop {
        let paused_until = world.machines.borrow()[place].paused_until;
        if let Some(until) = paused_until.filter(|until| *until > Instant::now()) {
            sleep_until(until).await;
        }
        let sync_delay = world.machines.borrow()[place].sync_delay;
        let has_written = match driver.delay_syncs(sync_delay) {
            Ok(has_written) => has_written,
            Err(fatal) => return fatal,
        };
        if has_written || driver.time_to_turn().is_zero() {
            let syncs = log.syncs();
            let result = driver.step();
            report(&driver);
            if let Err(fatal) = result {
                return fatal;
            }
            if log.syncs() > syncs {
                sleep(world.draw(world.plan.sync)).await;
            }
        }
        sleep(STEP).await;
    }
}

/// Announces the node and keeps its contacts up to date.
async fn announce(
    engine: Engine,
    node: NodeId,
    info: NodeInfo,
    seeds: Vec<NodeAddress>,
    partitions: u32,
    builds: PartitionBuilds,
) {
    let cluster = engine.cluster().clone();
    if node == FOUNDER && cluster.wanted().nodes.len() <= 1 {
        while join::found(&engine, CLUSTER_ID, partitions, info.clone(), REPLICAS, builds).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
    }
    let follow = async {
        let mut changes = cluster.changes();
        loop {
            let mut known: BTreeSet<NodeId> = cluster.wanted().nodes.keys().copied().collect();
            if known.is_empty() {
                known.extend(seeds.iter().map(|seed| NodeId(seed.node)));
            }
            known.extend(cluster.newcomers().iter().map(|new| NodeId(new.node)));
            known.remove(&node);
            cluster.set_contacts(known);
            if changes.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::join!(announce_to_meta(&engine, node, info), follow);
}

fn info(place: usize, replacements: u32) -> NodeInfo {
    NodeInfo {
        store_uuid: format!("store-{place}-{replacements}"),
        address: format!("node-{place}:5122"),
        features: codec::features(),
        ..NodeInfo::default()
    }
}

impl Inner {
    /// Returns the id of the node at `place` and the nodes that admitted it.
    async fn identify(&self, place: usize, info: &NodeInfo) -> (NodeId, Vec<NodeAddress>) {
        let mut others = (0..self.machines.borrow().len()).cycle();
        loop {
            let known = {
                let machine = &self.machines.borrow()[place];
                machine.node.map(|node| (node, machine.seeds.clone()))
            };
            if let Some(known) = known {
                return known;
            }
            let contact = others.next().and_then(|other| self.machines.borrow()[other].node);
            let NodeInfo { store_uuid, address, features, .. } = info.clone();
            let join = Join { store_uuid, address, features, ..Join::default() };
            if let Some(contact) = contact
                && let Ok(Ok(PeerResponse::Joined(joined))) = timeout(
                    JOIN_TIMEOUT,
                    self.network.ask(None, contact, Request { ask: Some(PeerRequest::Join(join)) }),
                )
                .await
            {
                let machine = &mut self.machines.borrow_mut()[place];
                machine.node = Some(NodeId(joined.node));
                machine.seeds = joined.nodes;
            } else {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Returns a sender that reads each snapshot at once and streams it to the real receiver.
fn sender(world: &Inner, node: NodeId, tasks: &ProcessTasks) -> SnapshotSender {
    let network = world.network.clone();
    let tasks = tasks.clone();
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
            // A deposed leader has dropped the receiver.
            let _ = arrived.send(sent.is_ok());
        });
    })
}
