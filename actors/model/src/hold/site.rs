//! Names the user code that runs, and the code that a hold covers.

use std::fmt;

use prost::Message;

use crate::command::{Invoke, Target};
use crate::id::{InvocationId, ObjectId};
use crate::limits::{KEY_BYTES_MAX, NAME_BYTES_MAX};

/// One use of user code, under its stored names. Parts that do not apply are empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CodeSite<'a> {
    pub service: &'a str,
    /// A handler, or the index whose `authorize` function runs.
    pub handler: &'a str,
    pub key: &'a str,
    pub invocation: Option<InvocationId>,
}

impl<'a> CodeSite<'a> {
    #[must_use]
    #[inline]
    pub fn new(target: &'a Target, invocation: InvocationId) -> Self {
        let key = target.key.as_deref().unwrap_or_default();
        Self { service: &target.service, handler: &target.handler, key, invocation: Some(invocation) }
    }

    #[must_use]
    #[inline]
    pub fn of_invoke(invoke: &'a Invoke) -> Self {
        invoke.target.as_ref().zip(invoke.id()).map(|(target, id)| Self::new(target, id)).unwrap_or_default()
    }

    #[must_use]
    pub fn of_object(object: &'a ObjectId) -> Self {
        Self { service: &object.service, key: &object.key, ..Self::default() }
    }
}

/// A set of [`CodeSite`]s. An empty part matches every value, so the default covers all handlers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct HoldScope {
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(string, tag = "2")]
    pub handler: String,
    #[prost(string, tag = "3")]
    pub key: String,
    /// A binary id.
    #[prost(bytes = "vec", tag = "4")]
    pub invocation: Vec<u8>,
}

impl HoldScope {
    /// Parses `*`, `Service`, `Service/handler`, `Service/key/handler` or `Service/key/*`. A key may contain slashes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let (service, rest) = text.split_once('/').unwrap_or((text, "*"));
        let (key, handler) = rest.rsplit_once('/').map_or((None, rest), |(key, handler)| (Some(key), handler));
        if service.is_empty() || handler.is_empty() || key == Some("") {
            return None;
        }
        let name = |name: &str| if name == "*" { String::new() } else { name.to_owned() };
        let key = key.unwrap_or_default().to_owned();
        let scope = Self { service: name(service), handler: name(handler), key, invocation: Vec::new() };
        scope.fault().is_none().then_some(scope)
    }

    /// Makes this the scope of exactly `site`. It allocates only if a part outgrows its capacity.
    #[inline]
    pub fn assign(&mut self, site: CodeSite<'_>) {
        for (part, value) in
            [(&mut self.service, site.service), (&mut self.handler, site.handler), (&mut self.key, site.key)]
        {
            part.clear();
            part.push_str(value);
        }
        self.invocation.clear();
        if let Some(id) = site.invocation {
            self.invocation.extend_from_slice(&id.to_bytes());
        }
    }

    #[must_use]
    pub fn as_site(&self) -> CodeSite<'_> {
        let invocation = InvocationId::from_bytes(&self.invocation);
        CodeSite { service: &self.service, handler: &self.handler, key: &self.key, invocation }
    }

    #[must_use]
    pub fn covers(&self, site: CodeSite<'_>) -> bool {
        let matches = |part: &str, value: &str| part.is_empty() || part == value;
        matches(&self.key, site.key)
            && matches(&self.service, site.service)
            && matches(&self.handler, site.handler)
            && (self.invocation.is_empty() || site.invocation.is_some_and(|id| self.invocation == id.to_bytes()))
    }

    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.covers(other.as_site())
    }

    /// Returns the scope of the same code for all keys and invocations.
    #[must_use]
    pub fn for_all_keys(&self) -> Self {
        Self { service: self.service.clone(), handler: self.handler.clone(), ..Self::default() }
    }

    /// Widens the scope of one call to the calls that would repeat its fault in `phase`.
    pub fn widen_for(&mut self, phase: CodePhase) {
        if self.key.is_empty() {
            return;
        }
        self.invocation.clear();
        if matches!(phase, CodePhase::Load | CodePhase::Drop) {
            self.handler.clear();
        }
    }

    /// Returns the reason why the scope is invalid.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        if self.service.len().max(self.handler.len()) > NAME_BYTES_MAX {
            return Some(format!("a name is longer than {NAME_BYTES_MAX} bytes"));
        }
        if self.key.len() > KEY_BYTES_MAX {
            return Some(format!("the key is longer than {KEY_BYTES_MAX} bytes"));
        }
        if !self.invocation.is_empty() && InvocationId::from_bytes(&self.invocation).is_none() {
            return Some("the invocation id is malformed".to_owned());
        }
        (self.service.is_empty() && *self != Self::default()).then(|| "a handler or key needs its service".to_owned())
    }
}

/// Prints the form that [`HoldScope::parse`] reads. It omits the invocation.
impl fmt::Display for HoldScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.service.as_str(), self.key.as_str(), self.handler.as_str()) {
            ("", _, _) => f.write_str("*"),
            (service, "", "") => f.write_str(service),
            (service, "", handler) => write!(f, "{service}/{handler}"),
            (service, key, "") => write!(f, "{service}/{key}/*"),
            (service, key, handler) => write!(f, "{service}/{key}/{handler}"),
        }
    }
}

/// The kind of user code that a thread runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum CodePhase {
    /// Includes the decoding of its argument, and the encoding of its state and result.
    Turn = 0,
    Read = 1,
    /// A flow between its steps.
    Flow = 2,
    Step = 3,
    Authorize = 4,
    /// `Default`, `migrate` and `Deserialize` of the state.
    Load = 5,
    /// The check of an argument before its message is accepted.
    Argument = 6,
    /// The destructor of the state.
    Drop = 7,
    /// The check of an operator's edit, or of the value for an awakeable.
    Check = 8,
}

impl CodePhase {
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Turn => "turn",
            Self::Read => "read",
            Self::Flow => "flow",
            Self::Step => "step",
            Self::Authorize => "authorize",
            Self::Load => "load",
            Self::Argument => "argument",
            Self::Drop => "drop",
            Self::Check => "check",
        }
    }

    /// Returns the phase as the subject of a sentence.
    #[must_use]
    pub fn subject(self) -> &'static str {
        match self {
            Self::Turn => "a turn",
            Self::Read => "a read",
            Self::Flow => "a flow",
            Self::Step => "a step",
            Self::Authorize => "`authorize`",
            Self::Load => "loading the state",
            Self::Argument => "decoding an argument",
            Self::Drop => "dropping the state",
            Self::Check => "checking a value",
        }
    }
}

/// A call of user code that has blocked its thread for at least a second, and still does.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SlowCall {
    #[prost(message, required, tag = "1")]
    pub site: HoldScope,
    #[prost(enumeration = "CodePhase", tag = "2")]
    pub phase: i32,
    /// The name of the step, in that phase.
    #[prost(string, tag = "3")]
    pub step: String,
    /// The start of the call, in ms since the Unix epoch.
    #[prost(uint64, tag = "4")]
    pub since: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scope_in_each_form_prints_as_parsed() {
        for text in ["*", "Orders", "Orders/ship", "Orders/a/ship", "Orders/a/*", "Orders/a/b/ship", "Orders/*/ship"] {
            assert_eq!(HoldScope::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(HoldScope::parse("Orders/a/b/ship").unwrap().key, "a/b");
    }

    #[test]
    fn scope_with_missing_part_is_refused() {
        for text in ["", "/ship", "Orders/", "Orders//ship", "*/ship"] {
            assert_eq!(HoldScope::parse(text), None, "{text}");
        }
    }

    #[test]
    fn scope_includes_only_narrower_ones() {
        let includes = |wide, narrow| HoldScope::parse(wide).unwrap().includes(&HoldScope::parse(narrow).unwrap());
        for wide in ["*", "Orders", "Orders/ship", "Orders/a/*"] {
            assert!(includes(wide, "Orders/a/ship"), "{wide}");
            assert!(!includes("Orders/a/ship", wide), "{wide}");
        }
        assert!(!includes("Orders/ship", "Orders/a/*"));
    }
}
