//! The documents of the admin API (`ops/admin-api.md`) as types.
//!
//! Nodes write them; the command `abide`, the web UI and tests read them. Fields have the names that they have in JSON. A
//! reader of one build understands a node of another one: fields that it does not know are skipped, those that are missing
//! are absent, and a word that it does not know is an `Unknown`, or absent too.
//!
//! Bodies of requests are the exception: nodes refuse fields that they do not know, because what was asked for would not be
//! done.
//!
//! ```
//! use abide_api::{Invocations, Status};
//!
//! let page: Invocations = serde_json::from_str(r#"{"invocations": [], "next": "p3.s"}"#)?;
//! assert_eq!(page.next.as_deref(), Some("p3.s"));
//! assert_eq!(Status::BackingOff.to_string(), "backing-off");
//! # Ok::<(), serde_json::Error>(())
//! ```

mod cluster;
mod column;
mod deployment;
pub mod input;
mod invocation;
mod journal;
mod letter;
mod node;
mod now;
pub mod openapi;
mod recording;
mod route;
mod schedule;
mod service;
mod snapshot;
mod spent;
mod state;
mod time;
mod why;

pub use abide_model::id::Millis;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

pub use cluster::*;
pub use column::{Column, Fact};
pub use deployment::*;
pub use invocation::*;
pub use journal::*;
pub use letter::*;
pub use node::*;
pub use now::*;
pub use recording::*;
pub use route::*;
pub use schedule::*;
pub use service::*;
pub use snapshot::*;
pub use spent::*;
pub use state::*;
pub use time::{Time, span};
pub use why::*;

/// The answer to a request that was refused, or could not be carried out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Refused {
    /// What happened, to what, and what to do.
    pub message: String,
    /// The reference's code for it; Abide has none of these.
    pub restate_code: Option<String>,
    /// A stable code: `ops/runbooks/errors.md` explains each.
    pub abide_code: Option<String>,
}

/// A value as far as this build understands it: `None` for one that only later builds know.
fn understood<'de, T: DeserializeOwned, D: Deserializer<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    serde_json::Value::deserialize(deserializer).map(|value| serde_json::from_value(value).ok())
}

/// Whether a value is what it is when nothing is said; such fields are left out of documents.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
