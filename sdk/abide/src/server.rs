//! Runs a node inside a program.

use std::ffi::OsString;
use std::io::Write as _;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;

use abide_node::Node;
use abide_node::check::{self, NewBuild};
use abide_node::config::{Parsed, SHORT_USAGE, usage};
use abide_node::ingress::{Router, RouterFactory};
use abide_node::node::{
    EXIT_REMOVED, EXIT_UNSAVED, StopOutcome, quarantine_crashes, removal_message, start_failure_message,
};
use abide_node::schedule::Schedule;
#[cfg(feature = "postgres")]
use abide_postgres::PostgresProjections;
use abide_sdk::host::Executable;
use abide_sdk::{Client, Handlers, KeptHandlers, Keyed, Registry, RegistryBuilder, Service};

use crate::logging::{self, Console, Logging, ProgramCrates};
use crate::schedules::Schedules;
use crate::supervisor::Supervisor;
#[cfg(not(feature = "postgres"))]
use crate::without_postgres::PostgresProjections;

pub use abide_node::config::Config;
pub use abide_node::ingress::{Ingress, LiveIngress, RouterContext, TokenRefusal, VerifiedCaller};
pub use abide_node::node::Removed;
pub use abide_node::{RecorderError, StartError};

/// Exit code for a command line or configuration that cannot be used.
const EXIT_USAGE: u8 = 2;

/// The entry point for running a node. See [`Server::builder`].
#[derive(Debug)]
pub struct Server;

impl Server {
    /// Makes the nodes of this process quarantine a handler that ends it, for example by a stack overflow.
    ///
    /// [`ServerBuilder::serve`] does this by itself. A program that uses [`ServerBuilder::start`] calls it once, before
    /// that. It installs process-wide handlers for `exit`, SIGABRT, SIGSEGV, SIGBUS, SIGILL and SIGFPE. Earlier
    /// handlers still run, and the process still ends, up to two seconds later.
    ///
    /// # Errors
    /// Fails if the system refuses a thread or a socket.
    pub fn quarantine_crashes() -> std::io::Result<()> {
        quarantine_crashes(logging::flush)
    }

    /// Installs the global recorder of the crate `metrics`, so that both `/metrics` and `recorder` receive all metrics of
    /// the node and of the program. Neither counts replayed code.
    ///
    /// Call it instead of `metrics::set_global_recorder`, before the first node starts. A program without a recorder of
    /// its own need not call it. `recorder` must come from version 0.24 of that crate.
    ///
    /// # Errors
    /// Fails if the process already has a global recorder, for example because a node has started.
    pub fn install_recorder(recorder: impl metrics::Recorder + Sync + 'static) -> Result<(), RecorderError> {
        abide_node::install_recorder(recorder)
    }

    /// Returns a builder without handlers.
    #[must_use]
    pub fn builder() -> ServerBuilder {
        ServerBuilder {
            registry: Registry::builder(),
            schedules: Vec::new(),
            projections: PostgresProjections::default(),
            config: Config::default(),
            router: None,
            hint: None,
            release: String::new(),
            crates: ProgramCrates::default(),
        }
    }
}

/// Collects the services and schedules that a node runs.
pub struct ServerBuilder {
    registry: RegistryBuilder,
    schedules: Vec<Schedule>,
    projections: PostgresProjections,
    config: Config,
    router: Option<RouterFactory>,
    hint: Option<Hint>,
    release: String,
    crates: ProgramCrates,
}

type Hint = Box<dyn FnOnce(&Running) -> String>;

impl ServerBuilder {
    /// Binds an object, a service or a workflow. The node refuses to start if two types have the same name.
    #[must_use]
    pub fn bind<T: Handlers>(mut self) -> Self {
        self.registry = self.registry.bind::<T>();
        self.crates.add::<T>();
        self
    }

    /// Provides a dependency to all fields of type [`abide::Provided<T>`](crate::Provided). The types may be bound
    /// before or after this call. The node refuses to start if a field has no value, if no field receives `value`, or if
    /// the program provides a second `T`.
    ///
    /// For a trait object, name the field's type: `provide::<Arc<dyn Bank>>(Arc::new(bank))`.
    #[must_use]
    pub fn provide<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.registry = self.registry.provide(value);
        self
    }

    /// Binds a service that `make` constructs for each invocation.
    #[must_use]
    pub fn bind_with<T: Handlers + Service>(mut self, make: impl Fn() -> T + Send + Sync + 'static) -> Self {
        self.registry = self.registry.bind_with(make);
        self.crates.add::<T>();
        self
    }

    /// Binds an object or workflow, and calls `prepare` on each instance to set the fields that are not state. See
    /// [`RegistryBuilder::bind_prepared`](abide_sdk::RegistryBuilder::bind_prepared).
    #[must_use]
    pub fn bind_prepared<T: Handlers + Keyed>(mut self, prepare: impl Fn(&mut T) + Send + Sync + 'static) -> Self {
        self.registry = self.registry.bind_prepared(prepare);
        self.crates.add::<T>();
        self
    }

    /// Keeps an earlier version of the code for flows that started on it. For `Account`, `#[handlers(version = 1)]`
    /// generates the type `AccountV1`.
    #[must_use]
    pub fn keep<T: KeptHandlers>(mut self) -> Self {
        self.registry = self.registry.keep::<T>();
        self
    }

    /// Like [`ServerBuilder::keep`], but takes an executable, such as one from [`abide_sdk::Executor::with`].
    #[must_use]
    pub fn keep_with(mut self, service: Arc<dyn Executable>) -> Self {
        self.registry = self.registry.keep_with(service);
        self
    }

    /// Lets the node start although this build cannot read or keep the stored data at `path`.
    ///
    /// A node compares its stored types with those of earlier builds, and refuses to start if it would misread or destroy
    /// data. Its error prints the path, such as `Cart.lines[].note`. A path also covers everything inside it.
    ///
    /// The cluster remembers the decision. Delete the call after the deploy, because it would also accept a later change
    /// at that path.
    #[must_use]
    pub fn accept_loss(mut self, path: impl Into<String>) -> Self {
        self.registry = self.registry.accept_loss(path);
        self
    }

    /// Declares a schedule, which the node creates or updates at every start. An unchanged schedule is left alone, so
    /// it catches up on missed runs and stays paused if an operator paused it. Operators cannot edit or delete it. A
    /// schedule that is no longer declared starts no further run. If two declarations have the same name, the last one
    /// wins.
    #[must_use]
    pub fn schedule(mut self, schedule: Schedule) -> Self {
        self.schedules.retain(|known| known.name != schedule.name);
        self.schedules.push(schedule);
        self.registry = self.registry.__declare_schedules(self.schedules.iter().map(|known| known.name.as_str()));
        self
    }

    /// Keeps a copy of the objects of `T` in Postgres. For `Account`, the view `abide.account` has the key and a column
    /// per field. Each `Map` and `Log` gets its own view.
    ///
    /// The copy follows the commits, and handlers never wait for it. `T` must also be bound, and every node needs the
    /// same projections. A test world ignores them.
    #[cfg(feature = "postgres")]
    #[must_use]
    pub fn project<T: Keyed>(mut self, database: crate::Postgres) -> Self {
        self.projections.add(T::NAME, database);
        self
    }

    /// Sets the configuration for [`ServerBuilder::start`]. The default stores data in `./abide-data`.
    /// [`ServerBuilder::serve`] reads the command line and the environment instead.
    #[must_use]
    pub fn config(mut self, config: Config) -> Self {
        self.config = config;
        self
    }

    /// Names this release of the program, for example by its version or commit. The UI, `abide cluster status` and the
    /// metric `abide_release_info` show the name for each node. Nodes with different names count as different builds,
    /// even if they run the same file.
    ///
    /// The name is trimmed. The node refuses to start if it has more than 64 bytes or a control character.
    #[must_use]
    pub fn release(mut self, name: impl Into<String>) -> Self {
        self.release = name.into();
        self
    }

    /// Serves the program's own axum router on the port of the ingress, with the same TLS, limits and graceful stop.
    ///
    /// The ingress keeps `/restate/…` and the paths of services, and the router receives all others. Its fallback
    /// receives only GET and HEAD requests. **`auth.required` does not apply to the router**, so each route must check
    /// its own callers, for example with [`Ingress::authenticate`].
    ///
    /// `build` runs once while the node starts, and may call `tokio::spawn`. Routes share their threads with the
    /// ingress, so they must not block. A second call replaces the first router.
    ///
    /// ```no_run
    /// use axum::{Router, routing::get};
    ///
    /// fn main() -> std::process::ExitCode {
    ///     abide::Server::builder().router(|_node| Router::new().route("/", get(|| async { "a page" }))).serve()
    /// }
    /// ```
    #[must_use]
    pub fn router(mut self, build: impl FnOnce(&RouterContext) -> Router + Send + 'static) -> Self {
        self.router = Some(Box::new(build));
        self
    }

    /// Sets text that [`ServerBuilder::serve`] prints once the node is ready, for example requests to try.
    #[must_use]
    pub fn hint(mut self, hint: impl FnOnce(&Running) -> String + 'static) -> Self {
        self.hint = Some(Box::new(hint));
        self
    }

    /// Returns a test world with the same bindings and schedules, so that a program lists them only once. The
    /// configuration does not apply to it. To replace a dependency with a test double, provide it again.
    #[cfg(feature = "testing")]
    pub fn into_world(self) -> crate::testing::WorldBuilder {
        crate::testing::WorldBuilder::with_bindings(self.registry, self.schedules)
    }

    /// Returns the bound code, for example for `abide::testing::rehearse`.
    #[must_use]
    pub fn into_registry(self) -> Registry {
        self.registry.build()
    }

    /// Starts the node inside this process and returns when it serves. This raises the process's soft limit of open
    /// files.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(self) -> Result<Running, StartError> {
        let Self { registry, schedules, projections, config, router, release, .. } = self;
        // Opening databases blocks.
        blocking(move || Running::start(&config, &registry.build(), schedules, projections, router, &release)).await
    }

    /// Runs the node as the program's `main`. The settings come from flags, the environment and a file; `--help` lists
    /// them.
    ///
    /// Once the node is ready, this prints its addresses and notifies systemd (`Type=notify`). SIGTERM and Ctrl-C stop
    /// the node, or exit the process if the node is still starting. SIGHUP reloads the certificates and
    /// `admin.log_filter`. These signals do not regain their default action when this returns. The exit code is 69 if
    /// the node was removed from its cluster.
    ///
    /// The log goes to standard error. By default it has all warnings, and the `tracing::info!` lines of the crates that
    /// define the bound types. `RUST_LOG` or `admin.log_filter` replaces that filter.
    ///
    /// With `--check ADMIN_URL` or `--check SNAPSHOT_LOCATION`, this starts no node. It checks the bound code against
    /// the stored data and the unfinished work there. The exit code is 0 if a deploy is safe, 1 if it is not, and 2 if
    /// the check could not finish.
    pub fn serve(self) -> ExitCode {
        self.serve_with(std::env::args_os().skip(1))
    }

    /// Like [`ServerBuilder::serve`], but reads `flags` instead of the command line.
    pub fn serve_with(self, flags: impl IntoIterator<Item = OsString>) -> ExitCode {
        let flags: Vec<_> = flags.into_iter().collect();
        if check::is_requested(&flags) {
            let schedules = Some(self.schedules.into_iter().map(|schedule| schedule.name).collect());
            let registry = self.registry.build();
            let columns = Some(self.projections.into_columns(&registry));
            let fingerprint = check::fingerprint().ok();
            let build = NewBuild { schedules, columns, fingerprint, ..NewBuild::of(registry) };
            return ExitCode::from(check::run(&build, &flags, &mut std::io::stdout()));
        }
        let config = match Config::parse(flags.iter().cloned(), std::env::vars_os()) {
            Ok(Parsed::Run(config)) => *config,
            Ok(Parsed::Help) => {
                let is_short = flags.iter().any(|flag| flag == "-h");
                print_line(&if is_short { SHORT_USAGE.to_owned() } else { usage() });
                return ExitCode::SUCCESS;
            }
            Ok(Parsed::Version) => {
                print_line(&format!("abide {}", crate::VERSION));
                return ExitCode::SUCCESS;
            }
            Err(error) => {
                eprintln!("{error}");
                return ExitCode::from(EXIT_USAGE);
            }
        };
        match logging::node_filter(&config.admin.log_filter, &self.crates) {
            Ok(filter) => self.run(&config, &flags, Logging::init(filter, config.log.format)),
            Err(error) => {
                Console(config.log.format).error(error);
                ExitCode::from(EXIT_USAGE)
            }
        }
    }

    fn run(self, config: &Config, flags: &[OsString], mut logging: Logging) -> ExitCode {
        let console = Console(config.log.format);
        let mut supervisor = match quarantine_crashes(logging::flush).and_then(|()| Supervisor::listen(config)) {
            Ok(supervisor) => supervisor,
            Err(error) => {
                console.error(format!("cannot install signal handlers: {error}"));
                return ExitCode::FAILURE;
            }
        };
        abide_node::print_panics_once();
        let registry = self.registry.build();
        let running =
            match Running::start(config, &registry, self.schedules, self.projections, self.router, &self.release) {
                Ok(running) => running,
                Err(StartError::Removed(_)) => {
                    console.error(removal_message(&config.data));
                    return ExitCode::from(EXIT_REMOVED);
                }
                Err(error) => {
                    console.error(start_failure_message(&error));
                    return ExitCode::FAILURE;
                }
            };
        let (levels, mut level) = tokio::sync::watch::channel(None);
        running.0.on_log_level(move |level| drop(levels.send_replace(level.map(str::to_owned))));
        supervisor.report_ready();
        console.print(&format!("ingress  {}", running.ingress_url()));
        console.print(&format!("admin    {}", running.admin_url()));
        console.print(&format!("peer     {}", running.0.peer()));
        console.print(&format!("data     {}", config.data.display()));
        console.print(&format!("web UI   {}", running.admin_url()));
        console.print(&format!("services {}", service_names(&registry)));
        let release = Some(self.release.trim()).filter(|name| !name.is_empty()).unwrap_or("unnamed");
        console.print(&format!("release  {release}, on abide {}", crate::VERSION));
        if config.admin.log_filter.is_empty() && logging::environment_filter().is_none() {
            console.print("log      warnings, and info from the crates of your handlers; RUST_LOG changes this");
        }
        if let Some(hint) = self.hint {
            console.print(&hint(&running));
        }
        let removed = running.0.runtime().block_on(async {
            loop {
                tokio::select! {
                    () = supervisor.stop.notified() => break None,
                    removed = running.removed() => break Some(removed),
                    () = supervisor.reload.notified() => reload(&running.0, flags, &self.crates, &mut logging),
                    Ok(()) = level.changed() => logging.set_cluster_level(level.borrow().as_deref()),
                }
            }
        });
        let outcome = running.0.stop_or_hurry(&supervisor.hurry);
        match removed {
            None if outcome == StopOutcome::Unsaved => ExitCode::from(EXIT_UNSAVED),
            None => ExitCode::SUCCESS,
            Some(Removed) => {
                console.error(removal_message(&config.data));
                ExitCode::from(EXIT_REMOVED)
            }
        }
    }
}

fn service_names(registry: &Registry) -> String {
    let mut names: Vec<_> = registry.bound().map(|service| service.descriptor().name.as_str()).collect();
    names.sort_unstable();
    if names.is_empty() { "none in this program".to_owned() } else { names.join(", ") }
}

/// Rereads the log filter and the certificates. Other settings need a restart.
fn reload(node: &Node, flags: &[OsString], crates: &ProgramCrates, logging: &mut Logging) {
    let filter = match Config::parse(flags.iter().cloned(), std::env::vars_os()) {
        Ok(Parsed::Run(config)) => logging::node_filter(&config.admin.log_filter, crates),
        Ok(Parsed::Help | Parsed::Version) => unreachable!("the same flags started the node"),
        Err(error) => Err(error.to_string()),
    };
    match filter {
        Ok(filter) => {
            logging.set_node_filter(filter);
            tracing::info!("reloaded the log filter");
        }
        Err(error) => tracing::error!(error, "cannot reload the settings; the log filter is unchanged"),
    }
    node.reload_certificates();
}

/// A running node.
pub struct Running(Node);

impl Running {
    /// Blocks until the node is ready.
    fn start(
        config: &Config,
        registry: &Registry,
        schedules: Vec<Schedule>,
        projections: PostgresProjections,
        router: Option<RouterFactory>,
        release: &str,
    ) -> Result<Self, StartError> {
        if let Some(conflict) = registry.conflict() {
            return Err(StartError::System { what: "the node", source: std::io::Error::other(conflict) });
        }
        #[cfg(feature = "sql")]
        abide_tables::install();
        let projections = projections
            .build(&config.postgres, registry)
            .map_err(|error| StartError::System { what: "the node", source: std::io::Error::other(error) })?;
        let mut node = Node::start(config, registry, router, crate::VERSION, release)?;
        if let Err(error) = node.project(projections, &config.data) {
            node.stop();
            return Err(error);
        }
        for schedule in schedules {
            let name = schedule.name.clone();
            if let Err(source) = node.runtime().block_on(node.engine().schedules().declare_at_start(schedule)) {
                node.stop();
                return Err(StartError::Schedule { name, source });
            }
        }
        Ok(Self(node))
    }

    /// Returns an in-process client, which bypasses HTTP.
    #[must_use]
    pub fn client(&self) -> Client {
        self.0.client()
    }

    /// Returns the ingress as a `tower::Service`, to mount in a web application with its own middleware, such as
    /// authentication.
    ///
    /// The node still serves its own address; `ingress.addr = "127.0.0.1:0"` moves that to an ephemeral loopback port.
    /// Add the application's host names to `ingress.hosts`. Otherwise requests for hosts other than this machine are
    /// refused, because a web page could forge them.
    ///
    /// ```no_run
    /// # async fn serve(node: abide::Running) -> std::io::Result<()> {
    /// let router = axum::Router::new()
    ///     .route("/", axum::routing::get(|| async { "a page of the program" }))
    ///     .fallback_service(node.service());
    /// axum::serve(tokio::net::TcpListener::bind("127.0.0.1:3000").await?, router).await
    /// # }
    /// ```
    #[must_use]
    pub fn service(&self) -> Ingress {
        self.0.service()
    }

    /// Returns a handle to all schedules, including those that the program did not declare.
    #[must_use]
    pub fn schedules(&self) -> Schedules {
        Schedules::new(self.0.engine().clone())
    }

    /// Returns the address of the ingress.
    #[must_use]
    pub fn ingress(&self) -> SocketAddr {
        self.0.ingress()
    }

    /// Returns the address of the admin API.
    #[must_use]
    pub fn admin(&self) -> SocketAddr {
        self.0.admin()
    }

    /// Returns the URL of the ingress, such as `https://127.0.0.1:8080`.
    #[must_use]
    pub fn ingress_url(&self) -> String {
        self.0.ingress_url()
    }

    /// Returns the URL of the admin API and the web UI.
    #[must_use]
    pub fn admin_url(&self) -> String {
        self.0.admin_url()
    }

    /// Waits until the node is removed from its cluster. It then refuses all requests and should be stopped.
    pub async fn removed(&self) -> Removed {
        self.0.removed().await
    }

    /// Stops the node after `ingress.shutdown_delay`. Running steps and waiting callers share `handlers.stop_wait`, and
    /// later requests get up to 5 s.
    pub async fn stop(self) {
        blocking(move || self.0.stop()).await;
    }
}

/// Runs blocking work on a new thread, independently of the caller's runtime.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let _ = sender.send(work());
    });
    receiver.await.expect("the thread sends before it ends")
}

/// Prints to standard output without panicking on a closed pipe.
fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
