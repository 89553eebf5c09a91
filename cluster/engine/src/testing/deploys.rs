//! Changes the code of a world, and repeats a test with a deploy at every commit.

use std::convert::Infallible;

use abide_model::index::IndexDefinition;
use abide_sdk::{Registry, RegistryBuilder};

use super::crashes::check;
use super::{Crash, Side, World, WorldBuilder, seed};
use crate::engine::Engine;
use crate::request::EngineError;
use crate::schedule::Schedule;

/// The most rollback runs that the deploys of one test share. Each deploy gets at least one.
const ROLLBACK_RUNS_MAX: u64 = 1_000;

/// The code and the schedules of one build of a program.
pub(super) struct Release {
    pub(super) registry: Registry,
    pub(super) schedules: Vec<Schedule>,
}

impl Release {
    /// # Panics
    /// Panics if two bound types have the same name.
    pub(super) fn new(registry: RegistryBuilder, schedules: Vec<Schedule>) -> Self {
        let registry = registry.__declare_schedules(schedules.iter().map(|schedule| schedule.name.as_str())).build();
        if let Some(conflict) = registry.conflict() {
            panic!("{conflict}");
        }
        Self { registry, schedules }
    }

    pub(super) fn declarations(&self) -> Vec<Declaration> {
        let indexes = self.registry.bound().flat_map(|service| service.indexes()).map(|index| index.definition);
        let unique = indexes.filter(|index| index.is_unique).map(Declaration::UniqueIndex);
        unique.chain(self.schedules.iter().cloned().map(Box::new).map(Declaration::Schedule)).collect()
    }
}

/// An item that a release stores at its start.
#[derive(Clone)]
pub(super) enum Declaration {
    Schedule(Box<Schedule>),
    /// Other indexes wait for their first query, which saves commits. This one must record the stored values.
    UniqueIndex(IndexDefinition),
}

impl Declaration {
    async fn submit(&self, engine: &Engine) -> Result<(), EngineError> {
        match self {
            Self::Schedule(schedule) => engine.schedules().declare(Schedule::clone(schedule)).await.map(drop),
            Self::UniqueIndex(definition) => engine.indexes().confirm(definition).await,
        }
    }
}

impl From<WorldBuilder> for Release {
    fn from(builder: WorldBuilder) -> Self {
        Self::new(builder.registry, builder.schedules)
    }
}

/// A deploy that happens as soon as a commit is durable.
pub(super) struct PlannedDeploy {
    /// The number of the synced log batch, counted from 1.
    pub(super) commit: u64,
    pub(super) release: Release,
}

impl World {
    /// Restarts the node on the same disks with the code and the schedules of `builder`. Returns after the new process
    /// has settled. Existing clients keep working.
    ///
    /// The old process stops as in [`World::crash`], so a step in flight runs again. The world keeps its own settings,
    /// such as its partitions and its seed, and ignores those of `builder`. As in a node, a schedule that `builder` no
    /// longer declares is retired. To roll back, deploy the earlier code.
    ///
    /// # Panics
    /// Panics if two bound types have the same name, or if a schedule is refused. Also panics if a node would not start,
    /// because the code would misread or destroy stored data; see [`WorldBuilder::accept_loss`].
    pub async fn deploy(&self, builder: WorldBuilder) {
        let release = Release::from(builder);
        self.inner.machine.borrow_mut().stage(release);
        self.crash().await;
        self.release_declared().await;
        self.settle().await;
    }

    /// Waits until the schedules and unique indexes of the current release are declared.
    pub(super) async fn release_declared(&self) {
        let mut undeclared = self.inner.machine.borrow().undeclared.subscribe();
        undeclared.wait_for(Vec::is_empty).await.expect("the machine holds the sender");
    }

    /// Declares the schedules and unique indexes of each release after its first process has started.
    ///
    /// # Panics
    /// Panics if one of them is refused.
    pub(super) async fn declare_releases(&self) -> Infallible {
        let sender = self.inner.machine.borrow().undeclared.clone();
        let mut undeclared = sender.subscribe();
        'release: loop {
            let declarations = undeclared.wait_for(|list| !list.is_empty()).await.expect("the sender is alive").clone();
            // `World::deploy` stages a release before it restarts the node, and the old code may lack the targets.
            if self.inner.crash.get().is_some() {
                self.settle().await;
            }
            for declaration in declarations {
                let result = self.ask(async |engine| declaration.submit(&engine).await).await;
                if undeclared.has_changed().is_ok_and(|is_superseded| is_superseded) {
                    continue 'release;
                }
                if let Err(error) = result {
                    match declaration {
                        Declaration::Schedule(schedule) => panic!("schedule `{}`: {error}", schedule.name),
                        Declaration::UniqueIndex(index) => panic!("index `{}`: {error}", index.name),
                    }
                }
            }
            sender.send_replace(Vec::new());
        }
    }
}

/// Runs `test` once on the `old` code to count its commits. Then repeats it for every commit, with a deploy of the
/// `new` code there, and again with that deploy and a later rollback.
///
/// The test has to accept the results of both builds. The world has the settings of `old`.
///
/// A test of up to about 30 commits tries the rollback at every commit after each deploy. A longer test does so for
/// the first deploy, and spreads about 1,000 rollbacks evenly over the others.
///
/// # Panics
/// Panics if a run fails. The message names the seed and the commits of the deploy and the rollback.
pub fn deploy_at_every_commit(
    old: impl Fn() -> WorldBuilder,
    new: impl Fn() -> WorldBuilder,
    test: impl AsyncFn(World),
) {
    // All runs share the seed, so that they are identical up to the deploy.
    let seed = seed::choose(old().seed);
    let run = |deploys: Vec<PlannedDeploy>, at: &str| {
        let crashes = deploys.iter().map(|deploy| Crash { commit: deploy.commit, side: Side::After }).collect();
        let ran = WorldBuilder { deploys, ..old().seed(seed) }.execute(crashes, &test);
        let commits = ran.commits;
        check(ran, seed, at);
        commits
    };
    let deploy_at = |commit| PlannedDeploy { commit, release: new().into() };
    let commits = run(Vec::new(), "without a deploy");
    let describe = |commit| format!("with a deploy after commit {commit} of {commits}");
    // All plain deploys come first, because their failures are the easier ones to understand.
    let lengths: Vec<_> = (1..=commits).map(|commit| run(vec![deploy_at(commit)], &describe(commit))).collect();
    for (commit, length) in (1..).zip(lengths) {
        for later in rollback_commits(commit, length, commits) {
            let rollback = PlannedDeploy { commit: later, release: old().into() };
            let at = format!("{} and a rollback after commit {later}", describe(commit));
            run(vec![deploy_at(commit), rollback], &at);
        }
    }
}

/// Returns the commits at which to roll back a deploy after the commit `deploy`. The run with only that deploy has
/// `length` commits, and the test tries `deploys` deploys in total.
fn rollback_commits(deploy: u64, length: u64, deploys: u64) -> impl Iterator<Item = u64> {
    let later = length.saturating_sub(deploy);
    let share = (ROLLBACK_RUNS_MAX / deploys).max(1);
    let stride = if deploy == 1 { 1 } else { later.div_ceil(share).max(1) };
    // The offset makes neighbouring deploys try different distances.
    (0..later).filter(move |distance| distance % stride == deploy % stride).map(move |distance| deploy + 1 + distance)
}
