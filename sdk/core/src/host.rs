//! The interface through which a node runs and examines handlers.
//!
//! Only Abide's own crates use it, and any release may change it. The facade `abide` does not export it.
//!
//! | to | start at |
//! |---|---|
//! | load an object | [`Executable::instantiate`] |
//! | run a turn, and save its changes | [`TurnStart`], [`Instance::turn`], [`Baseline`] |
//! | run a flow | [`Attempt::start`], [`Execution`] |
//! | run the handlers of a deployment | [`Remote`] |
//! | check new code against stored data | [`compare_state`], [`Attempt::rehearse`], [`outline`] |
//! | observe handlers in a test | [`observer`] |

pub use crate::access::{has_read_only_token_headers, take_caller_read};
pub use crate::attempt::replay::MIGRATION_ENTRY;
pub use crate::attempt::{
    Attempt, AttemptError, AttemptStart, CallerCheck, Clock, Execution, FreedKey, LatestState, ObjectVersion, Progress,
    RehearsalReport, RetryReport, STEP_FAILURES_METADATA, StateSender, StepProbe, StoredJournal, Weight, blocking,
    monitor,
};
pub use crate::collection::fit::{CollectionField, EntryFit, collection_fields};
pub use crate::collection::inline::inline_entries;
pub use crate::collection::source::EntrySource;
pub use crate::condition::{WaitCondition, false_waits};
pub use crate::executable::{Executable, FlowFuture, Instance, Remote};
pub use crate::index::declaration::IndexDeclaration;
pub use crate::index::source::{FlowIncarnation, QuerySlot, QuerySource};
pub use crate::json::losses::{Loss, LossKind};
pub use crate::redact::hiding_values;
pub use crate::remote_turn::{RemoteFailure, TurnResponse};
pub use crate::replayed::note_abide_subscriber;
pub use crate::state::baseline::Baseline;
pub use crate::state::capture::{SavedState, default_fields};
pub use crate::state::edit::{StateEditError, validate_edit};
pub use crate::state::fit::{StateComparison, StateFit, compare_state, random_state_paths};
pub use crate::state::layout::{MOVES, is_record};
pub use crate::state::migration::migration;
pub use crate::state::read_back::{ReadBack, Settlement};
pub use crate::state::readers::{READERS, needs_other_code};
pub use crate::turn::{OutgoingSend, TurnCancel, TurnStart};
pub use crate::wire::encode;

/// The hook through which `abide::testing` observes the handlers of its thread.
pub mod observer {
    pub use crate::observer::{AwaitPoint, DeployRule, Observer, ObserverGuard, install, is_installed};
}

/// The types and operations of handlers, and the losses of the values that they decode.
pub mod outline {
    pub use crate::decoding::{decoding_losses, first_undecoded};
    pub use crate::outline::{HandlerOutline, ServiceOutline};
    pub use crate::shape::{Member, Shape, ValueType};
}
