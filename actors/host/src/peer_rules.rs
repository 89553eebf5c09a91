//! The access rules that only other nodes have during a deploy.
//!
//! Builds have no order, so a rule holds while any running node reports it. It may be on its way out, so a request
//! that this node cannot permit gets 503 instead of 403.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_model::command::Target;
use abide_model::id::PartitionKey;
use abide_model::protocol::{Header, caller};
use parking_lot::RwLock;
use prost::Message;

use crate::port::Refusal;

/// The stored names of a handler or an index.
#[derive(Clone, Copy)]
pub enum RuleSubject<'a> {
    Handler { service: &'a str, name: &'a str },
    Index { service: &'a str, name: &'a str },
}

impl RuleSubject<'_> {
    fn hash(self) -> u64 {
        let text = match self {
            Self::Handler { service, name } => format!("handler\0{service}\0{name}"),
            Self::Index { service, name } => format!("index\0{service}\0{name}"),
        };
        PartitionKey::of(&text).0
    }
}

impl<'a> From<&'a Target> for RuleSubject<'a> {
    fn from(target: &'a Target) -> Self {
        Self::Handler { service: &target.service, name: &target.handler }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Oneof)]
pub enum RequiredRight {
    #[prost(string, tag = "2")]
    Claim(String),
    /// Headers name no roles, so only a node that has the rule can check it.
    #[prost(string, tag = "3")]
    Role(String),
    /// The subject is private, so the ingress must not reach it.
    #[prost(message, tag = "4")]
    Inside(()),
    /// The subject lacks the option `anonymous`.
    #[prost(message, tag = "5")]
    Token(()),
}

/// One condition for outside callers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct CallerRule {
    #[prost(fixed64, tag = "1")]
    subject: u64,
    /// `None` stands for an `authorize` function.
    #[prost(oneof = "RequiredRight", tags = "2, 3, 4, 5")]
    right: Option<RequiredRight>,
}

impl CallerRule {
    #[must_use]
    pub fn function(subject: RuleSubject<'_>) -> Self {
        Self { subject: subject.hash(), right: None }
    }

    #[must_use]
    pub fn requirement(subject: RuleSubject<'_>, right: RequiredRight) -> Self {
        Self { subject: subject.hash(), right: Some(right) }
    }

    /// Returns whether the rule holds only in a cluster that requires tokens.
    #[must_use]
    pub fn needs_tokens(&self) -> bool {
        self.right == Some(RequiredRight::Token(()))
    }
}

/// The rules of one program.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CallerRules {
    /// In ascending order.
    #[prost(message, repeated, tag = "1")]
    pub rules: Vec<CallerRule>,
}

impl CallerRules {
    /// Returns the rules of `require` and `authorize`. The others also differ when a build only adds a handler.
    pub fn guards(&self) -> impl Iterator<Item = &CallerRule> {
        self.rules
            .iter()
            .filter(|rule| !matches!(rule.right, Some(RequiredRight::Inside(()) | RequiredRight::Token(()))))
    }
}

/// The rules of running nodes that this node lacks.
#[derive(Debug, Default)]
pub struct PeerRules {
    /// Spares requests the lock outside of a deploy.
    has_any: AtomicBool,
    rules: RwLock<BTreeSet<CallerRule>>,
}

impl PeerRules {
    pub(crate) fn set(&self, rules: BTreeSet<CallerRule>) {
        self.has_any.store(!rules.is_empty(), Ordering::Relaxed);
        *self.rules.write() = rules;
    }

    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }

    /// Returns whether only other nodes have a function for `subject`.
    #[must_use]
    pub fn has_function(&self, subject: RuleSubject<'_>) -> bool {
        !self.is_empty() && self.rules.read().contains(&CallerRule::function(subject))
    }

    /// Refuses a subject that is private on other nodes.
    pub fn check_public(&self, subject: RuleSubject<'_>) -> Result<(), Refusal> {
        let rule = CallerRule::requirement(subject, RequiredRight::Inside(()));
        if self.rules.read().contains(&rule) { Err(Refusal::code_elsewhere("private")) } else { Ok(()) }
    }

    /// Refuses an outside caller unless its headers show the rights that other nodes require.
    pub fn check_rights(&self, subject: RuleSubject<'_>, headers: &[Header]) -> Result<(), Refusal> {
        if self.is_empty() {
            return Ok(());
        }
        let subject = subject.hash();
        let rules = self.rules.read();
        let option =
            rules.iter().filter(|rule| rule.subject == subject).find_map(|rule| match rule.right.as_ref()? {
                RequiredRight::Claim(required) if caller::claims(headers).any(|claim| claim == required) => None,
                RequiredRight::Claim(_) | RequiredRight::Role(_) => Some("require"),
                RequiredRight::Inside(()) => {
                    headers.iter().any(|header| header.key == caller::INGRESS_PATH_HEADER).then_some("private")
                }
                RequiredRight::Token(()) => caller::name(headers).is_none().then_some("anonymous"),
            });
        option.map_or(Ok(()), |option| Err(Refusal::code_elsewhere(option)))
    }

    /// Like [`PeerRules::check_rights`], for a request that no other node would check.
    pub fn check_all(&self, subject: RuleSubject<'_>, headers: &[Header]) -> Result<(), Refusal> {
        if self.has_function(subject) {
            return Err(Refusal::code_elsewhere("authorize"));
        }
        self.check_rights(subject, headers)
    }
}
