//! Starts a node in five steps, each of which uses the result of the previous one.
//!
//! | step | result |
//! |---|---|
//! | [`bind`] | the ports, and an admin listener that reports the start |
//! | [`identify`] | a data folder, a node id and the transport to other nodes |
//! | [`open`] | the databases, handler threads and drivers; partitions with a single replica have a leader |
//! | [`lead`] | the engine, registered with its cluster |
//! | [`serve`] | the admin API, the ingress and the background tasks |

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_access::Authenticator;
use abide_api::NodeBuild;
use abide_engine::archive::{self, SnapshotLocation};
use abide_engine::client::LocalTransport;
use abide_engine::cluster;
use abide_engine::cluster::Cluster;
use abide_engine::cluster::wire::{Join, Joined};
use abide_engine::config::{Config, HANDLER_THREADS_MAX, StartupRestore, Tls};
use abide_engine::deployments::DeploymentPublisher;
use abide_engine::driver::{Driver, DriverHandle, DriverSettings, Events, FOUNDER, Surroundings, Unsaved, Writers};
use abide_engine::engine::{Engine, PeerAccess};
use abide_engine::health::{Health, Phase};
use abide_engine::membership::PeerService;
use abide_engine::membership::announce::{announce, check_cluster};
use abide_engine::membership::controller;
use abide_engine::membership::fitness::{check_features, level_bound};
use abide_engine::membership::join;
use abide_engine::membership::join::{Callers, ClusterSearch, LISTEN_TIME, PartitionBuilds};
use abide_engine::request::Retention;
use abide_engine::shutdown::Stop;
use abide_engine::transport::Transport;
use abide_engine::transport::{delegation, transfer};
use abide_engine::{clock, metrics, random};
use abide_host::containment::Containment;
use abide_host::locality::Locality;
use abide_host::{Host, HostSettings};
use abide_ingress::ingress::{self, Ingress, RouterContext, RouterFactory};
use abide_model::codec;
use abide_model::command::NodeInfo;
use abide_model::hold::{CopyMark, is_copy_id};
use abide_model::id::NodeId;
use abide_partition::Bounds;
use abide_peer::{PeerAdmission, PeerSettings, Peers, ProtocolRange, TlsFiles, TlsMode, TlsSettings};
use abide_remote::function::FunctionInvoker;
use abide_remote::{CallerSettings, SigningIdentity};
use abide_sdk::{Client, Registry};
use abide_storage::{
    DataDir, Expected, FjallLog, FjallLogSettings, FjallState, FjallStateSettings, FormatGuard, Identity,
    PendingDataDir, next_start,
};
use sha2::{Digest as _, Sha256};

use super::backups::{FolderOrigin, NodeBackups, prepare_founding};
use super::disk::DataDisk;
use super::drivers::{DriverThreads, exit_fatally};
use super::last_words::{RunningNode, Witness};
use super::leave::Leave;
use super::memory::StorageMemory;
use super::ports::{ListenAddresses, Ports, bind};
use super::runtimes::Runtimes;
use super::stop::{ABANDON_TIME, DRAIN_TIME, RETIRE_TIME};
use super::{
    ExportThread, Exporter, Node, StartError, crash_pause, crashes, peer_admission, second_cluster, stored_types,
    subscriptions,
};
use crate::open_files::FileBudget;

/// The supported versions of the peer protocol, which are feature levels, so only neighbouring releases connect. The
/// range begins at 1 instead of [`codec::FLOOR`], because 0.1.16 announces only that version.
const PROTOCOL: ProtocolRange = ProtocolRange { min: 1, max: codec::LEVEL_17 as u32 };
/// The folder in the data directory that holds diagnostics of a faulty replica.
const EVIDENCE: &str = "evidence";
/// The most by which the tables of a new log exceed the default size.
const LOG_TABLE_FACTOR_MAX: usize = 4;

pub(super) fn start(
    config: &Config,
    registry: &Registry,
    router: Option<RouterFactory>,
    version: &'static str,
    release: &str,
) -> Result<Node, StartError> {
    config.validate()?;
    let build = NodeBuild::new(version, release)
        .map_err(|error| StartError::System { what: "the node", source: std::io::Error::other(error) })?;
    for ignored in &config.ignored {
        tracing::warn!("{ignored} It is ignored.");
    }
    if cfg!(panic = "abort") {
        tracing::warn!("this program was built with `panic = \"abort\"`, so every panic of a handler ends the process");
    }
    let exporter = Exporter::configure(&config.tracing).map_err(std::io::Error::other).map_err(export_failed)?;
    let files = FileBudget::claim(config.ingress.connections_max as usize);
    metrics::recorder();
    metrics::set_version(version, build.release);
    let (driver, events) =
        DriverHandle::for_drivers(config.sized_drivers().count(), config.limits.outstanding as usize);
    driver.activity().set_call_bytes(config.retention.recent_calls.bytes());
    driver.activity().set_patience(config.handlers.problem_after);
    super::habits::load(driver.activity(), &config.data);
    let runtimes = Runtimes::new(config.sized_drivers().workers())?;
    let health = Health::default();
    let caller = CallerSettings {
        reach: config.reach(),
        identity: identity(&config.deployments.identity)?,
        functions: function_invoker(config, &runtimes),
        rules: Default::default(),
    };
    let deployments = DeploymentPublisher::new(registry.clone(), caller, config.deployment_defaults());
    let start = StartContext { config, registry, runtimes, health, driver, deployments, files, version, build };
    let (ports, at_peer) = bind(config, start.runtimes.listeners.handle(), files)?;
    let (mut member, data) = identify(&start, at_peer, &ports.addresses)?;
    let opened = open(&start, &member, data, events, exporter)?;
    let peer_runtime = start.runtimes.peers.handle();
    peer_admission::follow(config, opened.cluster.clone(), member.peers.clone(), peer_runtime, ports.stop.clone())?;
    let engine = lead(&start, &mut member, &opened)?;
    serve(start, member, opened, engine, ports, router)
}

fn export_failed(source: std::io::Error) -> StartError {
    StartError::System { what: "the export of traces", source }
}

/// Loads the key that signs requests to deployments. Returns `None` if `path` is empty.
fn identity(path: &Path) -> Result<Option<Arc<SigningIdentity>>, StartError> {
    if path.as_os_str().is_empty() {
        return Ok(None);
    }
    let refused = |reason: String| StartError::Identity { path: path.to_path_buf(), reason };
    let pem = std::fs::read(path).map_err(|error| refused(error.to_string()))?;
    let identity = SigningIdentity::from_pem(&pem).map_err(|error| refused(error.to_string()))?;
    Ok(Some(Arc::new(identity)))
}

#[cfg(feature = "lambda")]
fn function_invoker(config: &Config, runtimes: &Runtimes) -> Option<Arc<dyn FunctionInvoker>> {
    let lambda = &config.lambda;
    let settings =
        abide_lambda::LambdaSettings { roles: lambda.roles.clone(), external_id: lambda.external_id.clone() };
    Some(Arc::new(abide_lambda::LambdaInvoker::new(settings, runtimes.listeners.handle().clone())))
}

#[cfg(not(feature = "lambda"))]
fn function_invoker(_: &Config, _: &Runtimes) -> Option<Arc<dyn FunctionInvoker>> {
    None
}

/// Inputs shared by all startup steps.
struct StartContext<'a> {
    config: &'a Config,
    registry: &'a Registry,
    version: &'static str,
    build: NodeBuild<'a>,
    runtimes: Runtimes,
    health: Health,
    driver: DriverHandle,
    deployments: DeploymentPublisher,
    files: FileBudget,
}

struct NodeMembership {
    identity: Identity,
    node: NodeId,
    /// Distinguishes this process from earlier ones of the same node.
    start: u64,
    info: NodeInfo,
    /// The folder is from an earlier start.
    is_known: bool,
    /// The node founded its cluster from an empty folder, at its current address.
    founded_here: bool,
    origin: FolderOrigin,
    /// The cluster's response, if the node joined during this start.
    joined: Option<Joined>,
    peers: Peers,
    service: PeerService,
    transport: Transport,
}

fn identify(
    start: &StartContext<'_>,
    at_peer: TcpListener,
    addresses: &ListenAddresses,
) -> Result<(NodeMembership, DataDir), StartError> {
    let StartContext { config, runtimes, health, driver, build, .. } = start;
    let advertised = &config.peer.advertise;
    let address = if advertised.is_empty() { addresses.peer.to_string() } else { advertised.clone() };
    if config.snapshot.restore == StartupRestore::IfEmpty {
        DataDir::discard_unfinished_restore(&config.data)?;
    }
    let known = DataDir::peek_identity(&config.data)?;
    let peer_settings = peer_settings(config, start.files, known.is_some());
    let service = PeerService::new(driver.clone(), health.clone(), known.is_none());
    let transport = Transport::default();
    let store_uuid = known.as_ref().map_or_else(|| format!("{:032x}", random::u128()), |of| of.store_uuid.clone());
    // The number of this start must be durable before peers see it. A joining node has no id yet.
    let clock = clock::system().0;
    let (opened, start) = match &known {
        Some(_) => {
            let data =
                DataDir::open_or_create(&config.data, &expected_data(config, None, known.as_ref(), &store_uuid))?;
            data.check_may_serve()?;
            DataDisk::new(config).make_room();
            let start = data.begin_start(clock)?;
            (Some(data), start)
        }
        None => (None, next_start(0, clock)),
    };
    let mut info = NodeInfo {
        store_uuid,
        address,
        ingress: addresses.ingress.to_string(),
        admin: addresses.admin.to_string(),
        zone: config.cluster.zone.clone(),
        build: build.to_string(),
        features: codec::features(),
    };
    let peers =
        start_peers(peer_settings, runtimes.peers.handle(), at_peer, &info, known.as_ref(), start, service.clone())?;
    transport.set(peers.clone());
    let mut joined = None;
    let data = match opened {
        Some(data) => data,
        None => {
            // The folder comes first, because each start that joins and then fails would leave a member behind.
            let pending = PendingDataDir::reserve(&config.data, &info.store_uuid, &info.address)?;
            info.store_uuid = pending.store_uuid().to_owned();
            joined = join_or_found(config, runtimes, &peers, service.callers(), &info)?;
            if joined.is_none() {
                prepare_founding(config, &info.store_uuid, runtimes.listeners.handle())?;
            }
            let restored = DataDir::peek_identity(&config.data)?;
            if restored.is_some() {
                peers.set_admission(PeerAdmission::Undecided);
            }
            service.settle();
            let data = pending.open(expected_data(config, joined.as_ref(), restored.as_ref(), &info.store_uuid))?;
            if joined.is_none() && restored.is_none() {
                data.record_founding(&info.address)?;
            }
            data.begin_start(start)?;
            data
        }
    };
    let identity = data.identity().clone();
    let node = NodeId(u32::try_from(identity.node_id).expect("node ids fit in 32 bits"));
    info.store_uuid.clone_from(&identity.store_uuid);
    peers.set_cluster(identity.cluster_id.clone());
    peers.set_node(node.0);
    let origin = FolderOrigin::read(&data)?;
    let is_known = known.is_some();
    let founded_here = data.founded_at()?.is_some_and(|address| address == info.address);
    Ok((
        NodeMembership {
            identity,
            node,
            start,
            info,
            is_known,
            founded_here,
            origin,
            joined,
            peers,
            service,
            transport,
        },
        data,
    ))
}

/// The components that [`open`] starts.
struct OpenedNode {
    cluster: Cluster,
    host: Host,
    witness: Arc<Witness>,
    driver_threads: DriverThreads,
    /// The snapshot destination and its upload queue, if configured.
    archive: Option<(SnapshotLocation, Unsaved)>,
    exporter: Option<ExportThread>,
}

fn open(
    start: &StartContext<'_>,
    member: &NodeMembership,
    data: DataDir,
    events: Events,
    exporter: Option<Exporter>,
) -> Result<OpenedNode, StartError> {
    let StartContext { config, registry, runtimes, driver, deployments, .. } = start;
    let NodeMembership { identity, node, transport, .. } = member;
    let mut begun = Instant::now();
    let mut step = |name| metrics::started(name, std::mem::replace(&mut begun, Instant::now()).elapsed());
    // Open the log first, so that a refused log leaves the tables untouched.
    let log = FjallLog::open(&data.log_dir(), log_settings(config))?;
    let memory = StorageMemory::of(config, identity.partitions);
    let state_settings = FjallStateSettings { cache_bytes: memory.cache.0, ..FjallStateSettings::default() };
    let state = Arc::new(FjallState::open(&data.state_dir(), state_settings)?);
    step("databases");
    let partitions = identity.partitions;
    let cluster = Cluster::new(*node);
    let disk = DataDisk::new(config);
    disk.publish(&cluster);
    cluster.hold_level(config.upgrade.hold_level);
    if member.is_known {
        cluster.note_restart();
    }
    cluster.set_own_address(&member.info.address, member.peers.boot_id());
    let known = cluster.clone();
    let log = FormatGuard::new(log, &data, move || level_bound(&known)).with_state(&state);
    let handlers = host_settings(config, partitions);
    crashes::restore_holds(&handlers.containment, config, registry, *node);
    handlers.containment.holds().await_admission();
    let is_copy = is_copy_id(&identity.cluster_id);
    if is_copy {
        tracing::warn!("this cluster is a copy for tests, so it saves no backups; see `abide status`");
        handlers.containment.holds().set_copy_mark(&CopyMark::unread());
    }
    let witness = Witness::register(handlers.containment.clone(), config.handlers.quarantine_keys_max);
    let started = exporter.map(|it| it.start(&identity.cluster_id, *node, start.version));
    let (tracer, exporter) = started.transpose().map_err(export_failed)?.unzip();
    let build = handlers_build(registry, start.build, &handlers.containment);
    let host = Host::start((*registry).clone(), driver.clone(), HostSettings { tracer, ..handlers })?;
    let settings = DriverSettings {
        partitions,
        node: *node,
        start: member.start,
        build,
        meta: true,
        overlay_bytes: memory.overlay.bytes(),
        checkpoint_interval: config.storage.checkpoint_interval,
        tail_bytes: abide_partition::TAIL_BYTES,
        election_ticks: abide_partition::ELECTION_TICKS,
        attempts: config.limits.flows as usize,
        retention: (&config.retention).into(),
        writers: Writers::Threads,
        evidence: Some(data.path().join(EVIDENCE)),
        bounds: Bounds::REAL,
        finished_bytes: config.retention.recent.bytes(),
        expiry_pause_ms: abide_partition::EXPIRY_PAUSE_MS,
    };
    let archive = SnapshotLocation::of(&config.snapshot, &identity.cluster_id, partitions)
        .filter(|_| !is_copy)
        .map(|location| (location, Unsaved::default()));
    if let Some((location, _)) = &archive {
        location.announce(&cluster);
        let has_key = !config.snapshot.key.as_os_str().is_empty();
        let folder = Some(data.path().to_owned());
        let is_plain = has_key && !location.encrypts();
        let settings = cluster::LogBackupSettings { window: config.snapshot.window, has_key, is_plain, folder };
        cluster.enable_log_backup(settings)?;
    }
    let surroundings = Surroundings {
        events,
        host: host.handle(),
        cluster: cluster.clone(),
        frames: Some(Arc::new(transport.clone())),
        snapshots: Some(transfer::sender(runtimes.peers.handle().clone(), transport.clone())),
        delegator: Some(delegation::over(transport.clone(), runtimes.listeners.handle().clone(), *node)),
        unsaved: archive.as_ref().map(|(_, unsaved)| unsaved.clone()),
        deployments: Some(deployments.clone()),
    };
    let mut drivers = Driver::open_all(Box::new(log), state, settings, surroundings, registry)?;
    check_features(&cluster)?;
    if *node == FOUNDER && identity.format > u32::from(codec::FLOOR) {
        Driver::adopt_restored_level(&mut drivers, &cluster, identity.format)?;
    }
    step("logs");
    let driver_threads = DriverThreads::start(drivers, data, disk)?;
    step("replay");
    Ok(OpenedNode { cluster, host, witness, driver_threads, archive, exporter })
}

/// Returns the value of [`DriverSettings::build`]. The name of the release alone would not do, because many programs
/// keep theirs over several deploys.
fn handlers_build(registry: &Registry, build: NodeBuild<'_>, containment: &Containment) -> u64 {
    if registry.bound().next().is_none() {
        return 0;
    }
    let program = containment.crashes().facts().map_or(0, |facts| facts.build);
    let hash = Sha256::new_with_prefix(program.to_le_bytes()).chain_update(build.to_string()).finalize();
    u64::from_le_bytes(*hash.first_chunk().expect("the hash has 32 bytes"))
}

/// Returns the feature level of a cluster that this node founds. Restored data may need more than the held level.
fn founding_level(config: &Config, identity: &Identity) -> u32 {
    match config.upgrade.hold_level {
        0 => codec::features(),
        held => held.max(identity.format).min(codec::features()),
    }
}

fn lead(start: &StartContext<'_>, member: &mut NodeMembership, opened: &OpenedNode) -> Result<Engine, StartError> {
    let StartContext { config, registry, runtimes, driver, .. } = start;
    let cluster = &opened.cluster;
    let runtime = runtimes.listeners.handle();
    if member.is_known {
        runtime.block_on(check_cluster(cluster, &member.peers, &config.cluster.join, &member.info.address))?;
    }
    let partitions = member.identity.partitions;
    let others = PeerAccess::new(member.transport.clone(), runtime.clone(), config.cluster.leader_patience);
    let engine = Engine::new(
        (*registry).clone(),
        driver.clone(),
        opened.host.handle(),
        partitions,
        (&config.retention).into(),
        cluster.clone(),
        Some(others),
    );
    opened.witness.running.get_or_init(|| RunningNode {
        engine: engine.clone(),
        health: start.health.clone(),
        runtime: runtime.clone(),
    });
    engine.search().set_index_bytes(config.limits.list_index.bytes());
    engine.deployed().set_publisher(start.deployments.clone());
    member.service.open(engine.clone());
    if member.node == FOUNDER {
        if cluster.wanted().nodes.len() <= 1 {
            let replicas = config.cluster.replication_factor;
            // A restored or converted cluster keeps its setting, or the lack of one.
            let builds = if member.founded_here { PartitionBuilds::One } else { PartitionBuilds::Unset };
            let info = NodeInfo { features: founding_level(config, &member.identity), ..member.info.clone() };
            let found = join::found(&engine, &member.identity.cluster_id, partitions, info, replicas, builds);
            runtime.block_on(found)?;
        }
    } else if cluster.wanted().nodes.is_empty() && member.is_known {
        // The node joined earlier, but stopped before it received the cluster's tables.
        let joined = join_cluster(config, runtimes, &member.peers, member.service.callers(), &member.info)?;
        member.joined = Some(joined);
    }
    Ok(engine)
}

fn serve(
    start: StartContext<'_>,
    member: NodeMembership,
    opened: OpenedNode,
    engine: Engine,
    ports: Ports,
    router: Option<RouterFactory>,
) -> Result<Node, StartError> {
    let StartContext { config, runtimes, health, driver, .. } = start;
    let NodeMembership { node, info, joined, peers, transport, identity, founded_here, origin, .. } = member;
    let OpenedNode { cluster, host, witness, driver_threads, archive, exporter } = opened;
    let runtime = runtimes.listeners.handle();
    let peer_runtime = runtimes.peers.handle();
    let Ports { addresses, certificates, ingress: at_ingress, admin_api, admin_task, stop } = ports;
    let mut tasks = vec![
        admin_task,
        runtime.spawn(certificates.clone().watch(peers.clone(), cluster.clone(), stop.clone())),
        peer_runtime.spawn(cluster::roster(
            cluster.clone(),
            peers.clone(),
            joined.map(|joined| joined.nodes).unwrap_or_default(),
            health.clone(),
            stop.clone(),
        )),
        peer_runtime.spawn(controller::run(engine.clone(), Arc::new(transport.clone()), stop.clone())),
        runtime.spawn(engine.presence().clone().run(stop.clone())),
        runtime.spawn(metrics::upkeep(stop.clone())),
        runtime.spawn(engine.erasures().clone().audit(stop.clone())),
        runtime.spawn(engine.holds().clone().keep(config.handlers.quarantine_keys_max, stop.clone())),
        runtime.spawn(crash_pause::expire(host.handle().containment().clone(), stop.clone())),
        runtime.spawn(engine.quota_usage().clone().measure(stop.clone())),
        runtime.spawn(engine.overview().clone().log_stranded(stop.clone())),
        runtime.spawn(engine.overview().clone().sweep_permits(stop.clone())),
        runtime.spawn(super::habits::keep(driver.activity().clone(), config.data.clone(), stop.clone())),
        runtime.spawn(subscriptions::run(&engine, config, &stop)),
        runtime.spawn(DataDisk::new(config).watch(cluster.clone(), stop.clone())),
        runtime.spawn(super::resources::watch(cluster.clone(), stop.clone())),
        runtime.spawn(archive::export_ages(cluster.clone(), identity.partitions, stop.clone())),
    ];
    let too_old = announce(engine.clone(), peers.clone(), config.cluster.join.clone(), node, info);
    runtime.spawn(async move { exit_fatally(&too_old.await.to_string()) });
    let admitted = match stored_types::admit(&engine, &config.data, runtime, stop.clone()) {
        Ok(admitted) => admitted,
        Err(refusal) => {
            // The program may start another node on this folder, so the threads must have released it.
            stop.request();
            let _ = runtime.block_on(async { tokio::time::timeout(RETIRE_TIME, driver.retire()).await });
            host.stop();
            driver.stop();
            let _ = peer_runtime.block_on(async { tokio::time::timeout(ABANDON_TIME, peers.stop()).await });
            driver_threads.join();
            return Err(refusal.into());
        }
    };
    tasks.push(runtime.spawn(admitted.before(engine.indexes().clone().declare(stop.clone()))));
    if founded_here {
        runtime.spawn(second_cluster::watch(cluster.clone(), health.clone(), config.data.clone()));
    }
    let backups = archive
        .map(|(location, unsaved)| NodeBackups::start(config, &engine, &driver, location, unsaved, origin))
        .transpose()?;

    let recorder = metrics::recorder().clone();
    let access = Authenticator::new(&engine, config).map_err(|error| StartError::Access(error.to_string()))?;
    let api = abide_admin::router(&engine, transport, config, addresses.ingress, recorder, health.clone(), &access);
    let open_admin = async {
        access.start(&config.data).await.map_err(|error| error.to_string())?;
        tasks.push(runtime.spawn(access.clone().run(stop.clone())));
        admin_api.send_replace(Some(api));
        Ok(())
    };
    let learn_leaders = async {
        tokio::select! {
            () = cluster::until_known(&cluster, identity.partitions) => {}
            () = health.removed() => {}
        }
        // Reads and checks of requests do not wait for the holds. After a failure, `Holds::keep` tries again.
        let _ = tokio::time::timeout(crashes::CONFIRM_TIME, engine.holds().confirm()).await;
    };
    runtime.block_on(async { tokio::join!(open_admin, learn_leaders).0 }).map_err(StartError::Access)?;
    let settings = ingress::IngressSettings::new(&config.ingress, addresses.ingress, start.files.ingress)
        .with_anonymous_rate(config.auth.anonymous_rate);
    let at_ingress = {
        let _entered = runtime.enter();
        at_ingress.listen()?.with_tls(certificates.ingress.clone()).with_drain_start(stop.clone())
    };
    let ingress = Ingress::new(engine.clone(), access, &settings, health.clone());
    let router = router.map(|build| {
        let _entered = runtime.enter();
        let client = Client::new(Arc::new(LocalTransport::new(engine.clone())));
        build(&RouterContext::new(client, ingress.clone(), addresses.ingress))
    });
    let (close, closed) = (Stop::default(), Stop::default());
    let drain_time = config.handlers.stop_wait + DRAIN_TIME;
    let serving = ingress.serve(at_ingress, settings.with_router(router), close.clone(), DRAIN_TIME);
    let close_ingress = close.clone();
    let leave = Leave {
        cluster: engine.cluster().clone(),
        health: health.clone(),
        ingress: ingress.clone(),
        close,
        closed: closed.clone(),
        shutdown_delay: config.ingress.shutdown_delay,
        drain_time,
    };
    runtime.spawn(leave.run(stop.clone()));
    tasks.push(runtime.spawn(async move {
        let drained = serving.await;
        tracing::info!(cut = drained.cut, "ingress closed");
        closed.request();
    }));
    health.enter(Phase::Ready);
    Ok(Node {
        engine,
        ingress,
        close_ingress,
        stop,
        health,
        admitted,
        addresses,
        certificates,
        shutdown_delay: config.ingress.shutdown_delay,
        stop_wait: config.handlers.stop_wait,
        tasks,
        runtimes,
        backups,
        projection_runtime: None,
        peers,
        host,
        _witness: witness,
        driver,
        driver_threads,
        exporter,
    })
}

fn start_peers(
    settings: PeerSettings,
    runtime: &tokio::runtime::Handle,
    listener: TcpListener,
    info: &NodeInfo,
    known: Option<&Identity>,
    start: u64,
    service: PeerService,
) -> Result<Peers, StartError> {
    let identity = abide_peer::PeerIdentity {
        cluster_id: known.map(|of| of.cluster_id.clone()),
        node: known.and_then(|of| u32::try_from(of.node_id).ok()),
        boot_id: start,
        protocol: PROTOCOL,
        build: info.build.clone(),
        address: Some(info.address.clone()),
    };
    Ok(service.listen(runtime, listener, identity, settings)?)
}

fn peer_settings(config: &Config, files: FileBudget, has_data: bool) -> PeerSettings {
    let mode = match config.peer.tls {
        Tls::Off => TlsMode::Off,
        Tls::Allow => TlsMode::Allow,
        Tls::Require => TlsMode::Require,
    };
    let tls = (mode != TlsMode::Off).then(|| TlsSettings { mode, files: TlsFiles::find_in(&config.peer.certs) });
    let mut settings = PeerSettings {
        tls,
        allow_plain_remote: config.peer.allow_plain_remote,
        // The stored tables may require tokens although the settings do not.
        admission: if has_data { PeerAdmission::Undecided } else { peer_admission::while_empty(config) },
        local_key: peer_admission::local_key(config),
        ..PeerSettings::default()
    };
    settings.limits.connections = files.peers;
    settings
}

/// Joins a cluster from an empty folder. Returns `None` if this node must found one.
fn join_or_found(
    config: &Config,
    runtimes: &Runtimes,
    peers: &Peers,
    callers: &Callers,
    info: &NodeInfo,
) -> Result<Option<Joined>, StartError> {
    // Other nodes cannot know an ephemeral port, so do not wait for them.
    let listen = if config.peer.addr.port() == 0 { Duration::ZERO } else { LISTEN_TIME };
    let seeker = ClusterSearch { peers, addresses: &config.cluster.join, callers, join: &introduction(info) };
    Ok(runtimes.listeners.handle().block_on(seeker.join_or_found(listen))?)
}

/// Repeats the join of a node that has an id but lacks the cluster's tables.
fn join_cluster(
    config: &Config,
    runtimes: &Runtimes,
    peers: &Peers,
    callers: &Callers,
    info: &NodeInfo,
) -> Result<Joined, StartError> {
    let seeker = ClusterSearch { peers, addresses: &config.cluster.join, callers, join: &introduction(info) };
    Ok(runtimes.listeners.handle().block_on(seeker.join())?)
}

fn introduction(info: &NodeInfo) -> Join {
    let NodeInfo { store_uuid, address, zone, build, features, .. } = info.clone();
    Join { store_uuid, address, zone, build, features }
}

fn expected_data(config: &Config, joined: Option<&Joined>, known: Option<&Identity>, store_uuid: &str) -> Expected {
    let partitions = match (joined, known) {
        (Some(joined), _) => joined.partitions,
        // A joined node has the partitions of its cluster.
        (None, Some(known)) if known.node_id != u64::from(FOUNDER.0) => known.partitions,
        (None, Some(known)) => config.required_partitions().unwrap_or(known.partitions),
        (None, None) => config.founding_partitions(),
    };
    Expected {
        cluster: joined.map(|joined| joined.cluster_id.clone()),
        node: joined.map(|joined| u64::from(joined.node)),
        partitions,
        cluster_id_if_new: format!("cl_{:032x}", random::u128()),
        node_id_if_new: u64::from(FOUNDER.0),
        store_uuid_if_new: store_uuid.to_owned(),
    }
}

fn host_settings(config: &Config, partitions: u32) -> HostSettings {
    let threads = match config.handlers.threads as usize {
        // Half of the processors remain for requests, the log and peers. On two processors, a second thread costs a
        // third of the reads.
        0 => (config.processors.count() / 2).clamp(1, HANDLER_THREADS_MAX as usize),
        threads => threads,
    };
    HostSettings {
        partitions,
        threads,
        locality: Locality::new(config.sized_drivers().count()),
        idle: config.handlers.idle,
        suspend_after: config.handlers.suspend_after,
        stop_wait: config.handlers.stop_wait,
        stuck_after: config.handlers.stuck_after,
        // Threads share no objects, so the limits are divided among them.
        objects: (config.handlers.objects as usize).div_ceil(threads),
        object_bytes: config.handlers.object_bytes.bytes().div_ceil(threads),
        mailbox: config.limits.outstanding as usize,
        retention: Retention::from(&config.retention),
        retry: config.retry.policy(),
        clock: clock::now,
        stop_timeout: ABANDON_TIME,
        ..HostSettings::default()
    }
}

/// Gives a busy log larger tables. With small ones, fjall delays writes while it flushes, which looks like a slow disk.
fn log_settings(config: &Config) -> FjallLogSettings {
    let settings = FjallLogSettings::default();
    let factor = config.sized_drivers().workers().min(LOG_TABLE_FACTOR_MAX) as u64;
    FjallLogSettings { memtable_bytes: settings.memtable_bytes * factor, ..settings }
}
