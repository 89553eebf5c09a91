//! A workload that mixes features at random on few keys, and a checker that knows only its requests and responses.
//! The simulator and the end-to-end tests share both. See `ops/develop/promises.md`.
//!
//! | module | contents |
//! |---|---|
//! | `app` | the object that the nodes run |
//! | `lobby`, `rooms` | the object with presence, and its visitors |
//! | `mix`, `draw` | the features of a round, and their random requests |
//! | `round` | the clients, their retries and the final read |
//! | `restore` | the history that a cluster must know after a restore |
//! | `wire` | the interface to a cluster |
//! | `history` | the recorded requests and responses |
//! | `check` | the promises; it uses only `history` |

mod app;
mod check;
mod draw;
pub mod history;
mod lobby;
mod mix;
mod restore;
mod rooms;
mod round;
mod wire;

pub use app::Binder;
pub use check::{Breach, ClientPromise, check, check_rooms};
pub use lobby::Lobby;
pub use mix::{FeatureMix, MixedFeature, UnknownFeature};
pub use restore::RestoredMoment;
pub use rooms::RoomPlan;
pub use round::{RoundPlan, RoundReport};
pub use wire::{BinderSelection, ClientHost, SERVICE, TestedCluster, WireRequests};
