//! Rules that several commands share.
//!
//! A file of [`crate::command`] checks its command and then calls these rules. To follow one invocation from its
//! request to its result, read the first subject in order. `tests/tidy` checks that the table lists every module.
//!
//! | subject | module | duty |
//! |---|---|---|
//! | invocations | [`accept`] | validates a request, detects duplicates, and queues, delays or starts it |
//! | | [`idempotency`] | ties an idempotency key to the argument and the caller of a client's request |
//! | | [`id_reuse`] | lets another request use the id of a refused or obstructed one |
//! | | [`caller`] | records the verified caller of an invocation |
//! | | [`mailbox`] | queues an object's exclusive invocations, and passes its key on |
//! | | [`start`] | makes an attempt due, and collects its input for the host |
//! | | [`turn_record`] | commits the changes and messages of a turn |
//! | | [`complete`] | ends an invocation, answers its waiters and frees its key |
//! | flows | [`notify`] | appends results and signals to the journal that awaits them |
//! | | [`signal`] | delivers signals and cancellations |
//! | | [`promise`] | stores the promises of a workflow, and their waiters |
//! | | [`early_promise`] | expires the promises of a workflow key without a run |
//! | | [`key_wait`] | lets a flow free its key until a condition holds, and asks it after each change |
//! | | [`sleeps`] | finds the pending sleeps of a journal |
//! | | [`retries`] | wakes a flow whose steps wait for their retries |
//! | | [`replay_boundary`] | records which journal entries the code has already handled |
//! | messages | [`route`] | delivers a message within the partition, or puts it into the outbox |
//! | | [`call_cycle`] | refuses a call to a key that its own call chain holds |
//! | time | [`named_timer`] | replaces or withdraws an object's named timer |
//! | | [`repeating_timer`] | starts the runs of an object's cron job, and ends it with the object |
//! | | [`schedule`] | stores schedules, and starts their runs |
//! | | [`expiry`] | removes expired data, and drives the work that takes several commands |
//! | state | [`state`] | writes the fields of an object, with their version and TTL |
//! | | [`state_size`] | limits the size of an object's state |
//! | | [`collection`] | stores durable maps and logs |
//! | | [`removal`] | deletes an object, and ends the work that would create it again |
//! | | [`occupancy`] | records whether an object has members, and queues its `occupied` turns |
//! | | [`erasure`] | erases keys with their history |
//! | results | [`retained_result`] | stores a result until it expires |
//! | | [`journal_packing`] | packs a small retained journal into its result |
//! | | [`key_lifetime`] | ties a result to one lifetime of its key, for `authorize` |
//! | | [`last_failure`] | keeps the failure that an outcome would hide |
//! | | [`cancel_outcome`] | decides whether a failed flow counts as cancelled |
//! | | [`dead_letter`] | keeps and redrives failures that have no recipient |
//! | transactions | [`transaction_part`] | accepts and ends the parts of a transaction |
//! | | [`prepared`] | holds a turn that has run until its commit or abort is decided |
//! | | [`postpone`] | retries a turn or a transaction that meets an obstacle |
//! | | [`transaction_order`] | keeps sent transactions in order while one is postponed |
//! | | [`unique_claim`] | reserves and releases the values of unique fields |
//! | shared limits | [`limit`] | keeps a limit's queue and holders, in the limit's partition |
//! | | [`permit`] | requests and returns permits, in the invocation's partition |
//! | derived data | [`index`] | keeps the rows of indexes equal to the state |
//! | | [`feed`] | orders the rows of feeds by their last change |
//! | | [`listing`] | indexes and counts invocations by status |
//! | | [`trace`] | reports the spans of sampled invocations |
//! | operators | [`control`] | cancels, kills, pauses, resumes, restarts, reschedules and purges invocations |
//! | | [`edit`] | edits or restores an object's state |
//! | | [`import_source`] | keeps work off the keys that an import has left on its source |
//! | | [`receipt`] | applies an order with an idempotency key once |
//! | | [`repeat`] | records that an ended invocation runs again, and refuses an unconfirmed second time |
//! | | [`new_id`] | checks the id that a restart or a redrive assigns |
//! | | [`refusal`] | builds the answer to a refused order |
//! | leader changes | [`takeover`] | finds the work that the previous leader left |
//! | | [`lease`] | lets a draining attempt finish on the previous leader |
//! | | [`deploy_wakeup`] | wakes the invocations that new code may unblock |

pub(crate) mod accept;
pub(crate) mod call_cycle;
pub(crate) mod caller;
pub(crate) mod cancel_outcome;
pub(crate) mod collection;
pub(crate) mod complete;
pub(crate) mod control;
pub(crate) mod dead_letter;
pub(crate) mod deploy_wakeup;
pub(crate) mod early_promise;
pub(crate) mod edit;
pub(crate) mod erasure;
pub(crate) mod expiry;
pub(crate) mod feed;
pub(crate) mod id_reuse;
pub(crate) mod idempotency;
pub(crate) mod import_source;
pub(crate) mod index;
pub(crate) mod journal_packing;
pub(crate) mod key_lifetime;
pub(crate) mod key_wait;
pub(crate) mod last_failure;
pub(crate) mod lease;
pub(crate) mod limit;
pub(crate) mod listing;
pub(crate) mod mailbox;
pub(crate) mod named_timer;
pub(crate) mod new_id;
pub(crate) mod notify;
pub(crate) mod occupancy;
pub(crate) mod permit;
pub(crate) mod postpone;
pub(crate) mod prepared;
pub(crate) mod promise;
pub(crate) mod receipt;
pub(crate) mod refusal;
pub(crate) mod removal;
pub(crate) mod repeat;
pub(crate) mod repeating_timer;
pub(crate) mod replay_boundary;
pub(crate) mod retained_result;
pub(crate) mod retries;
pub(crate) mod route;
pub(crate) mod schedule;
pub(crate) mod signal;
pub(crate) mod sleeps;
pub(crate) mod start;
pub(crate) mod state;
pub(crate) mod state_size;
pub(crate) mod takeover;
pub(crate) mod trace;
pub(crate) mod transaction_order;
pub(crate) mod transaction_part;
pub(crate) mod turn_record;
pub(crate) mod unique_claim;
