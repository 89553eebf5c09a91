//! Measures flows and turns on one and on three replicas, without disks, network or threads.
//!
//! Instruction counts are more stable than times. Subtract a run of `N` operations from one of `2 * N` to exclude
//! startup:
//!
//! ```text
//! valgrind --tool=callgrind target/release/deps/replicas-* --replicas 3 --operations 2000 flow
//! ```

mod commands;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use abide_model::command::Command;
use abide_model::effect::Effect;
use abide_model::id::{Millis, PartitionId, PartitionKey};
use abide_partition::{Input, Message, Output, Partition, PartitionSettings};
use abide_storage::{MemState, Overlay, RecoveredLog, StateSnapshot, StateStore, StateWrite, StorageError};
use bytes::Bytes;
use clap::Parser;
use prost::Message as _;

use commands::Runner;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NOW: Millis = Millis(1_700_000_000_000);
/// Operations in flight.
const TOGETHER: u64 = 32;
/// Overlay size that triggers a checkpoint.
const OVERLAY_BYTES: usize = 4 << 20;

#[derive(Debug, Parser)]
struct Args {
    /// Run only benchmarks whose name contains this text.
    only: Option<String>,
    /// Run only groups with this many replicas.
    #[arg(long)]
    replicas: Option<u64>,
    /// Operations per measurement.
    #[arg(long, default_value_t = 20_000)]
    operations: u64,
    /// Number of measurements. The fastest is reported.
    #[arg(long, default_value_t = 1)]
    times: u64,
    /// Passed by cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

/// Counts reads, because each can cost microseconds in a real store.
#[derive(Default)]
struct Counted {
    rows: MemState,
    reads: AtomicU64,
}

impl StateStore for Counted {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.rows.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.rows.scan(from, to, visit)
    }

    fn snapshot(&self) -> Result<Box<dyn StateSnapshot>, StorageError> {
        self.rows.snapshot()
    }

    fn write(&self, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        self.rows.write(batch)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.rows.sync()
    }
}

/// The replicas of a partition, with instant writes and message delivery.
struct Group {
    replicas: Vec<(Partition, Arc<Counted>)>,
    completed: u64,
    sent: u64,
}

impl Group {
    fn new(replicas: u64) -> Self {
        let voters: Vec<u64> = (1..=replicas).collect();
        let open = |replica: &u64| {
            let store = Arc::new(Counted::default());
            let settings = PartitionSettings {
                replica: *replica,
                bootstrap_voters: voters.clone(),
                ..PartitionSettings::single(PartitionId(0), 1)
            };
            let overlay = Overlay::new(0, store.clone());
            (Partition::open(settings, RecoveredLog::default(), overlay).expect("an empty log can be opened"), store)
        };
        let mut group = Self { replicas: voters.iter().map(open).collect(), completed: 0, sent: 0 };
        // Enable all features of this build.
        (0..voters.len()).for_each(|replica| group.handle(replica, Input::Features(u32::MAX)));
        group.handle(0, Input::Campaign);
        group.settle();
        assert!(group.replicas[0].0.leading().is_some());
        group
    }

    fn handle(&mut self, replica: usize, input: Input) {
        self.replicas[replica].0.handle(input, NOW).expect("nothing is wrong with the input");
    }

    fn settle(&mut self) {
        let mut quiet = 0;
        while quiet < self.replicas.len() {
            quiet = 0;
            for own in 0..self.replicas.len() {
                let mut any = false;
                while let Some(output) = self.replicas[own].0.poll_output().expect("nothing is wrong with the log") {
                    any = true;
                    match output {
                        Output::Persist { .. } => self.handle(own, Input::Persisted),
                        Output::Send(message) => {
                            self.sent += 1;
                            let bytes = Bytes::from(message.encode_to_vec());
                            let message = Message::decode(bytes).expect("it was encoded a moment ago");
                            let to = usize::try_from(message.to - 1).expect("there are few replicas");
                            self.handle(to, Input::Receive(Box::new(message)));
                        }
                        Output::Effect(Effect::Completed { .. }) => self.completed += 1,
                        _ => {}
                    }
                }
                quiet += usize::from(!any);
            }
        }
    }

    fn checkpoint(&mut self) {
        for (replica, store) in &mut self.replicas {
            if replica.view().active_bytes() > OVERLAY_BYTES
                && let Some((checkpoint, through)) = replica.begin_checkpoint()
            {
                store.write(checkpoint.writes()).expect("memory can be written");
                replica.end_checkpoint();
                replica.handle(Input::Trim { through }, NOW).expect("nothing is wrong with the input");
            }
        }
    }

    fn reads(&self) -> u64 {
        self.replicas.iter().map(|(_, store)| store.reads.load(Ordering::Relaxed)).sum()
    }

    /// Runs operations. Each is a sequence of commands, and a command is proposed once its predecessor is applied.
    fn run(&mut self, operations: u64, make: &mut dyn FnMut() -> Vec<Command>) {
        for _ in 0..operations.div_ceil(TOGETHER) {
            self.checkpoint();
            let mut under_way: Vec<_> = (0..TOGETHER).map(|_| make().into_iter()).collect();
            while !under_way.is_empty() {
                under_way.retain_mut(|operation| {
                    let next = operation.next();
                    let goes_on = next.is_some();
                    next.into_iter().for_each(|command| self.handle(0, Input::Propose(command)));
                    goes_on
                });
                self.settle();
            }
        }
    }
}

fn flows(runner: Runner) -> impl FnMut() -> Vec<Command> {
    let mut number = 0;
    move || {
        number += 1;
        commands::three_steps(commands::id(PartitionKey(number), number), number, runner)
    }
}

/// Generates turns that cycle through separate objects.
fn turns() -> impl FnMut() -> Vec<Command> {
    const OBJECTS: u64 = 10_000;
    let mut number = 0;
    move || {
        number += 1;
        vec![commands::turn(number % OBJECTS, number / OBJECTS - u64::from(number % OBJECTS == 0), number)]
    }
}

#[expect(clippy::print_stdout, reason = "the report is what the program is for")]
fn main() {
    let args = Args::parse();
    for replicas in [1, 3] {
        for (name, mut make) in [
            ("flow", Box::new(flows(Runner::Native)) as Box<dyn FnMut() -> Vec<Command>>),
            ("deployment", Box::new(flows(Runner::Deployment))),
            ("turn", Box::new(turns())),
        ] {
            if args.replicas.is_some_and(|only| only != replicas)
                || args.only.as_ref().is_some_and(|only| !name.contains(only))
            {
                continue;
            }
            let mut group = Group::new(replicas);
            let mut fastest = f64::MAX;
            let operations = args.operations.next_multiple_of(TOGETHER);
            for _ in 0..args.times {
                let started = Instant::now();
                group.run(operations, &mut make);
                fastest = fastest.min(started.elapsed().as_secs_f64());
            }
            let all = (operations * args.times) as f64;
            assert_eq!(group.completed, operations * args.times, "an operation has not ended");
            println!(
                "{name}, {replicas} replicas: {:.2} us, {:.2} reads of the store, {:.2} messages",
                fastest * 1e6 / operations as f64,
                group.reads() as f64 / all,
                group.sent as f64 / all,
            );
        }
    }
}
