//! The names that the programs of the nodes define. During a deploy, the nodes run different programs.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use abide_api::Role;
use abide_host::peer_rules::{CallerRule, CallerRules, RequiredRight, RuleSubject};
use abide_model::id::PartitionKey;
use abide_sdk::Registry;
use abide_sdk::host::Executable;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::Cluster;
use super::wire::NodeStatus;
use crate::request::anonymous;
use crate::request::permission::Requirement;

/// A name that a program defines.
#[derive(Clone, Copy, Debug)]
pub enum CodeName<'a> {
    Service(&'a str),
    /// A handler of the current version or of a kept one.
    Handler {
        service: &'a str,
        handler: &'a str,
    },
    /// A declared schedule.
    Schedule(&'a str),
    /// A handler to which an `authorize` function applies.
    Authorize {
        service: &'a str,
        handler: &'a str,
    },
    /// Any `authorize` function.
    AnyAuthorize,
    /// A handler that receives credentials, by its stored names.
    HeaderReader {
        service: &'a str,
        handler: &'a str,
    },
}

impl CodeName<'_> {
    /// Returns the number that stands for the name in status reports, which are frequent and must stay small.
    #[must_use]
    pub fn hash(self) -> u64 {
        let text = match self {
            Self::Service(service) => format!("service\0{service}"),
            Self::Handler { service, handler } => format!("handler\0{service}\0{handler}"),
            Self::Schedule(name) => format!("schedule\0{name}"),
            Self::Authorize { service, handler } => format!("authorize\0{service}\0{handler}"),
            Self::AnyAuthorize => "authorize".to_owned(),
            Self::HeaderReader { service, handler } => format!("headers\0{service}\0{handler}"),
        };
        PartitionKey::of(&text).0
    }
}

/// Returns whether the handler at index `number` may read a header, or asks for credentials itself.
#[must_use]
pub fn uses_secrets(code: &dyn Executable, number: usize) -> bool {
    let asked = code.descriptor().handlers[number].options.credentials;
    code.may_read_headers(number) || asked.is_some_and(|names| !names.is_empty())
}

/// The names that this node's program defines.
#[derive(Default)]
pub(crate) struct OwnNames {
    hashes: Mutex<BTreeSet<u64>>,
    access_rules: OnceLock<CallerRules>,
}

impl OwnNames {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.hashes.lock()
    }

    pub(crate) fn add(&self, name: CodeName<'_>) {
        self.lock().insert(name.hash());
    }

    /// Adds all names of the bound services, their handlers and the declared schedules.
    pub(crate) fn add_bound(&self, registry: &Registry) {
        self.access_rules.get_or_init(|| access_rules(registry));
        registry.declared_schedules().for_each(|name| self.add(CodeName::Schedule(name)));
        // Kept versions get no new requests, so their reads must not keep credentials.
        for code in registry.bound() {
            let descriptor = code.descriptor();
            for (number, handler) in descriptor.handlers.iter().enumerate() {
                if uses_secrets(&**code, number) {
                    self.add(CodeName::HeaderReader { service: &descriptor.name, handler: &handler.name });
                }
            }
        }
        for code in registry.bound().chain(registry.bound_kept()) {
            let descriptor = code.descriptor();
            for service in descriptor.names() {
                self.add(CodeName::Service(service));
                for handler in descriptor.handlers.iter().flat_map(|handler| handler.names()) {
                    self.add(CodeName::Handler { service, handler });
                }
            }
            // The current version also decides for the handlers of kept ones.
            let Some(current) = registry.get(&descriptor.name) else { continue };
            let current = current.descriptor();
            for handler in &descriptor.handlers {
                if current.authorizes(current.handler_index(&handler.name)) {
                    self.add(CodeName::Authorize { service: &descriptor.name, handler: &handler.name });
                    self.add(CodeName::AnyAuthorize);
                }
            }
        }
    }

    pub(crate) fn contains(&self, name: CodeName<'_>) -> bool {
        self.lock().contains(&name.hash())
    }

    pub(crate) fn access_rules(&self) -> Option<CallerRules> {
        self.access_rules.get().cloned()
    }

    /// Returns the hashes in ascending order.
    pub(crate) fn hashes(&self) -> Vec<u64> {
        self.lock().iter().copied().collect()
    }
}

/// Lists the access rules of the bound handlers and their indexes.
fn access_rules(registry: &Registry) -> CallerRules {
    let inside = |subject: RuleSubject<'_>| CallerRule::requirement(subject, RequiredRight::Inside(()));
    let token = |subject: RuleSubject<'_>| CallerRule::requirement(subject, RequiredRight::Token(()));
    let mut rules = BTreeSet::new();
    for code in registry.bound() {
        let service = code.descriptor();
        for (number, handler) in service.handlers.iter().enumerate() {
            let subject = RuleSubject::Handler { service: &service.name, name: &handler.name };
            rules.extend(service.authorizes(Some(number)).then(|| CallerRule::function(subject)));
            rules.extend(rules_of(subject, Requirement::of(service, number)));
            rules.extend((!handler.public).then(|| inside(subject)));
            rules.extend((!anonymous::opens_handler(service, number)).then(|| token(subject)));
        }
        for index in &code.indexes() {
            let subject = RuleSubject::Index { service: &service.name, name: &index.definition.name };
            if !index.is_public {
                rules.insert(inside(subject));
                continue;
            }
            rules.extend((!anonymous::opens_index(service, index)).then(|| token(subject)));
            rules.extend(index.authorize.map(|_| CallerRule::function(subject)));
            rules.extend(rules_of(subject, Requirement::of_index(service, index)));
        }
    }
    CallerRules { rules: rules.into_iter().collect() }
}

/// A role stands for all roles that it includes, so the stricter of two builds lacks no rule and keeps serving.
fn rules_of(subject: RuleSubject<'_>, requirement: Option<Requirement>) -> Vec<CallerRule> {
    let rule = |right| CallerRule::requirement(subject, right);
    match requirement {
        None => Vec::new(),
        Some(Requirement::Claim(claim)) => vec![rule(RequiredRight::Claim(claim))],
        Some(Requirement::Role(required)) => {
            let included = Role::ALL.into_iter().filter(|role| required.includes(*role));
            included.map(|role| rule(RequiredRight::Role(role.as_str().to_owned()))).collect()
        }
    }
}

/// The programs of the other running nodes, at one moment.
pub(crate) struct PeerPrograms(Vec<Arc<NodeStatus>>);

impl PeerPrograms {
    /// Returns whether a node reports `name`.
    pub(crate) fn define(&self, name: CodeName<'_>) -> bool {
        let hash = name.hash();
        self.0.iter().any(|status| status.names.binary_search(&hash).is_ok())
    }

    /// Returns whether a node binds `service` in a program with another fingerprint than `build`.
    pub(crate) fn bind_in_other_build(&self, service: &str, build: u64) -> bool {
        self.0.iter().any(|status| status.build != build && status.code.iter().any(|code| code.service == service))
    }

    /// Returns the stored names of the bound services, with repetitions.
    pub(crate) fn services(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|status| &status.code).map(|code| code.service.as_str())
    }
}

impl Cluster {
    pub(crate) fn own_names(&self) -> &OwnNames {
        &self.0.names
    }

    pub(crate) fn peer_programs(&self) -> PeerPrograms {
        let now = Instant::now();
        let peers = self.statuses().into_iter().filter(|(node, report)| *node != self.node() && report.is_alive(now));
        PeerPrograms(peers.map(|(_, report)| report.status).collect())
    }

    /// Returns the access rules of other running nodes that this node lacks.
    pub(crate) fn rules_only_elsewhere(&self) -> BTreeSet<CallerRule> {
        let Some(own) = self.own_names().access_rules.get() else { return BTreeSet::new() };
        let now = Instant::now();
        let statuses = self.all_statuses();
        let programs = statuses.values().filter(|last| last.is_alive(now)).flat_map(|last| &last.status.access_rules);
        let rules = programs.filter(|other| *other != own).flat_map(|other| &other.rules);
        let in_force = rules.filter(|rule| !rule.needs_tokens() || self.requires_tokens());
        in_force.filter(|rule| own.rules.binary_search(rule).is_err()).cloned().collect()
    }

    /// Returns whether this node or another running one declares the schedule `name`.
    pub(crate) fn declares_schedule(&self, name: &str) -> bool {
        let name = CodeName::Schedule(name);
        self.own_names().contains(name) || self.peer_programs().define(name)
    }

    /// Returns whether another running node reports the name with this [hash](CodeName::hash). It copies no report, so a
    /// request may call it.
    #[must_use]
    pub fn is_defined_elsewhere(&self, hash: u64) -> bool {
        self.all_statuses().iter().any(|(node, report)| {
            *node != self.node() && report.status.names.binary_search(&hash).is_ok() && report.is_alive(Instant::now())
        })
    }

    /// Returns whether another running node defines `name`, and this node does not.
    pub fn is_only_elsewhere(&self, name: CodeName<'_>) -> bool {
        !self.own_names().contains(name) && self.peer_programs().define(name)
    }
}

#[cfg(test)]
mod tests {
    use abide_sdk::prelude::*;

    use super::*;

    #[object(version = 2)]
    struct Kiosk {}

    #[handlers]
    impl Kiosk {
        async fn buy(&self, cx: &mut Flow) -> Result<usize, Terminal> {
            cx.signal("paid").await
        }

        async fn greet(&self, cx: &mut Flow) -> Result<usize, Terminal> {
            Ok(cx.headers().len())
        }
    }

    #[handlers(version = 1)]
    impl Kiosk {
        #[handler(name = "buy")]
        async fn buy_with_headers(&self, cx: &mut Flow) -> Result<usize, Terminal> {
            Ok(cx.headers().len())
        }
    }

    #[test]
    fn handler_that_reads_headers_only_in_a_kept_version_is_no_header_reader() {
        let names = OwnNames::default();
        names.add_bound(&Registry::builder().bind::<Kiosk>().keep::<KioskV1>().build());

        let reads_headers = |handler| names.contains(CodeName::HeaderReader { service: "Kiosk", handler });
        assert_eq!(["buy", "greet"].map(reads_headers), [false, true]);
    }
}
