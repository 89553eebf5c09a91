//! Holds, which keep code from starting, and the calls that block threads.

use abide_model::hold::{self as stored, HoldScope, SlowCall};
use abide_model::id::{InvocationId, Millis, NodeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::input::quote;

/// The holds and slow calls of all running nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Holds {
    /// Oldest first.
    pub holds: Vec<Hold>,
    /// Oldest first.
    pub blocked: Vec<BlockedCall>,
}

/// A pause, a quarantine, or a hold on stuck code. Names are the stored ones, and a part that is null matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Hold {
    /// `*`, `Service`, `Service/handler`, `Service/key/*` or `Service/key/handler`.
    pub scope: String,
    /// `*` for all services.
    pub service: String,
    pub handler: Option<String>,
    pub key: Option<String>,
    /// The only invocation that the hold covers.
    pub invocation: Option<String>,
    pub cause: HoldKind,
    /// Callers see this text. It may be empty.
    pub reason: String,
    pub since: Time,
    /// The node that created the hold; null for an operator's. A pause from `handlers.paused` binds only this node.
    pub node: Option<String>,
    /// The invocation that ended the process or has not returned.
    pub culprit: Option<String>,
}

/// The origin of a hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HoldKind {
    /// An operator's order, or a node that started with this code paused.
    Paused,
    /// The code ended a process.
    Quarantined,
    /// A call has not returned within `handlers.stuck_after`.
    Stuck,
    /// The cluster is a copy for tests. The hold covers restored work and schedules, but no new calls.
    Restored,
    /// A cause of a later build.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A call of user code that has blocked its thread for at least a second, and still does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BlockedCall {
    /// The service, key and handler, as in a hold.
    pub scope: String,
    pub service: String,
    pub handler: Option<String>,
    pub key: Option<String>,
    pub invocation: Option<String>,
    /// `turn`, `read`, `flow`, `step`, `authorize`, `load`, `argument`, `drop` or `check`.
    pub phase: String,
    /// The name of the step, in that phase.
    pub step: Option<String>,
    pub since: Time,
    pub node: String,
}

/// A request to pause code. A repeat changes only the reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PauseBody {
    /// `*` for all services.
    pub service: String,
    /// All handlers by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handler: Option<String>,
    /// All keys by default. A key in a scope is qualified, such as `⟦eu⟧alice`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// A text for callers, of up to 512 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A request to end all holds within a scope.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResumeBody {
    /// `*` for all services.
    pub service: String,
    /// All handlers by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handler: Option<String>,
    /// All keys by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Ends only the hold of this invocation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invocation: Option<String>,
}

/// The outcome of a resume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Resumed {
    pub ended: Vec<Hold>,
    /// The holds that still cover the scope, or a part of it.
    pub remaining: Vec<Hold>,
}

impl HoldKind {
    /// Returns whether an operator caused such a hold, rather than faulty code.
    #[must_use]
    pub const fn is_intended(self) -> bool {
        matches!(self, Self::Paused | Self::Restored)
    }

    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Paused => "paused",
            Self::Quarantined => "quarantined",
            Self::Stuck => "stuck",
            Self::Restored | Self::Unknown => "held",
        }
    }
}

impl Hold {
    /// The reason of the pauses of `abide import`.
    pub const IMPORT_REASON: &str = "`abide import restate` has not finished its first copy";

    /// Returns whether the hold keeps calls away from data that has not arrived yet.
    #[must_use]
    pub fn is_import(&self) -> bool {
        self.reason == Self::IMPORT_REASON
    }

    /// Names the held code. The key is not escaped.
    #[must_use]
    pub fn subject(&self) -> String {
        match &self.invocation {
            Some(id) => format!("{id} of {}", self.scope),
            None if self.cause == HoldKind::Restored && self.scope == "*" => "restored work".to_owned(),
            None if self.cause == HoldKind::Restored => format!("restored work of {}", self.scope),
            None if self.scope == "*" => "every handler".to_owned(),
            None => self.scope.clone(),
        }
    }

    /// Returns a text such as `paused: bad release`. The reason is not escaped.
    #[must_use]
    pub fn condition(&self) -> String {
        // A quarantine binds all nodes, wherever it began.
        let node = self.node.as_ref().filter(|_| self.cause != HoldKind::Quarantined);
        let place = node.map(|node| format!(" on {node}")).unwrap_or_default();
        let colon = if self.reason.is_empty() { "" } else { ": " };
        format!("{}{place}{colon}{}", self.cause.word(), self.reason)
    }

    /// Returns the shell command that ends this hold.
    #[must_use]
    pub fn resume_command(&self) -> String {
        let only = self.invocation.as_ref().map(|id| format!(" --invocation {id}")).unwrap_or_default();
        format!("abide resume {}{only}", quote(&self.scope))
    }
}

impl From<&stored::Hold> for Hold {
    fn from(hold: &stored::Hold) -> Self {
        let ResumeBody { service, handler, key, invocation } = (&hold.scope).into();
        let cause = match hold.cause() {
            stored::HoldCause::Paused | stored::HoldCause::Startup | stored::HoldCause::Unconfirmed => HoldKind::Paused,
            stored::HoldCause::Quarantined | stored::HoldCause::Suspected => HoldKind::Quarantined,
            stored::HoldCause::Stuck => HoldKind::Stuck,
            stored::HoldCause::Restored => HoldKind::Restored,
        };
        Self {
            scope: hold.scope.to_string(),
            service,
            handler,
            key,
            invocation,
            cause,
            reason: hold.reason.clone(),
            since: Time(Millis(hold.since)),
            node: (hold.node != 0).then(|| NodeId(hold.node).to_string()),
            culprit: id_text(&hold.culprit),
        }
    }
}

impl BlockedCall {
    #[must_use]
    pub fn new(node: NodeId, call: &SlowCall) -> Self {
        let ResumeBody { service, handler, key, invocation } = (&call.site).into();
        Self {
            scope: call.site.to_string(),
            service,
            handler,
            key,
            invocation,
            phase: call.phase().word().to_owned(),
            step: non_empty(&call.step),
            since: Time(Millis(call.since)),
            node: node.to_string(),
        }
    }
}

impl From<&HoldScope> for ResumeBody {
    fn from(scope: &HoldScope) -> Self {
        Self {
            service: non_empty(&scope.service).unwrap_or_else(|| "*".to_owned()),
            handler: non_empty(&scope.handler),
            key: non_empty(&scope.key),
            invocation: id_text(&scope.invocation),
        }
    }
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn id_text(bytes: &[u8]) -> Option<String> {
    InvocationId::from_bytes(bytes).map(|id| id.to_string())
}

#[cfg(test)]
mod tests {
    /// Only this text marks a stored pause as an import's. With other words, an operator could resume a half-imported
    /// service.
    #[test]
    fn import_reason_in_every_build_is_equal() {
        assert_eq!(super::Hold::IMPORT_REASON, "`abide import restate` has not finished its first copy");
    }
}
