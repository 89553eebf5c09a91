//! Compares the parts of two builds that other programs query: public indexes, anonymous reads and projected columns.

use std::collections::BTreeMap;

use abide_sdk::host::IndexDeclaration;
use abide_sdk::service::ServiceDescriptor;
use serde::{Deserialize, Serialize};

use super::FindingKind::{Changed, Indexed};
use super::code::BuildCode;
use super::tally::Place;
use super::{Finding, FindingKind};
use crate::request::anonymous;
use crate::sink::SinkColumns;

/// An index that the ingress serves.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct PublicIndex {
    service: String,
    name: String,
    /// The stored names, separated by commas.
    fields: String,
    /// The `ValueKind` of each field.
    kinds: Vec<i32>,
    require: Option<String>,
    has_authorize: bool,
    is_anonymous: bool,
}

impl PublicIndex {
    pub(super) fn of(service: &ServiceDescriptor, index: IndexDeclaration) -> Self {
        Self {
            is_anonymous: anonymous::opens_index(service, &index),
            fields: index.definition.field_names(),
            kinds: index.definition.fields.iter().map(|field| field.kind).collect(),
            service: index.definition.service,
            name: index.definition.name,
            require: index.require.map(str::to_owned),
            has_authorize: index.authorize.is_some(),
        }
    }

    fn find_in<'a>(&self, build: &'a BuildCode) -> Option<&'a Self> {
        build.public_indexes.iter().find(|other| other.service == self.service && other.name == self.name)
    }

    fn describe_change(&self, build: &BuildCode) -> Option<String> {
        Some(match self.find_in(build) {
            None => "the new build does not serve this public index, so outside queries will fail".to_owned(),
            Some(new) if new.fields != self.fields => {
                format!("the fields of this public index change from `{}` to `{}`", self.fields, new.fields)
            }
            Some(new) if new.kinds != self.kinds => "a field of this public index changes its type".to_owned(),
            Some(new) if new != self => {
                "`anonymous`, `require` or `authorize` admits other callers to this public index".to_owned()
            }
            Some(_) => return None,
        })
    }

    fn finding(&self, kind: FindingKind, message: &str, remedy: &str) -> Finding {
        let subject = format!("public({})", self.name);
        Finding::new(kind, Place { service: &self.service, subject: &subject }, message, remedy)
    }
}

/// Returns a finding for each public index whose callers would notice the deploy.
pub(super) fn changed_indexes(running: &BuildCode, new: &BuildCode) -> Vec<Finding> {
    let remedy = "keep the index and add another one; or accept this finding once its callers are ready";
    let served = running.public_indexes.iter();
    served.filter_map(|old| Some(old.finding(Changed, &old.describe_change(new)?, remedy))).collect()
}

/// Returns a note for each index that the deploy opens to outside callers.
pub(super) fn published_indexes(running: &BuildCode, new: &BuildCode) -> Vec<Finding> {
    let is_added = |index: &&PublicIndex| index.find_in(running).is_none();
    let message = "the ingress will serve this index to outside callers";
    let remedy = "restrict it with `require` or `authorize`, unless all of them may list its objects";
    new.public_indexes.iter().filter(is_added).map(|index| index.finding(Indexed, message, remedy)).collect()
}

/// Returns a finding for each handler that visitors can call in only one of the builds.
pub(super) fn changed_visitors(running: &BuildCode, new: &BuildCode) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (open, other, message) in [
        (new, running, "callers without a token will read this handler, for every key that `authorize` allows"),
        (running, new, "callers without a token will get 401 from this handler"),
    ] {
        for service in &open.current {
            for handler in service.handlers.iter().filter(|handler| handler.is_anonymous) {
                let counterpart = other.service(&service.name).and_then(|service| service.handler(&handler.name));
                if !counterpart.is_some_and(|handler| handler.is_anonymous) {
                    let place = Place { service: &service.name, subject: &format!("anonymous({})", handler.name) };
                    findings.push(Finding::new(Changed, place, message, "accept this finding if you intend that"));
                }
            }
        }
    }
    findings
}

/// Returns a finding for each projected column that changes its type or loses its field.
pub(super) fn changed_columns(
    running: &BTreeMap<String, SinkColumns>,
    new: &BTreeMap<String, SinkColumns>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (service, columns) in running {
        for (name, before) in columns {
            let place = Place { service, subject: &format!("column({name})") };
            match new.get(service).and_then(|columns| columns.get(name)) {
                Some(after) if after == before => {}
                Some(after) => {
                    let message = format!("the Postgres column changes from `{before}` to `{after}`");
                    let remedy = "drop your views that depend on its view, because they would block the change; \
                        then accept this finding";
                    findings.push(Finding::new(Changed, place, &message, remedy));
                }
                None => {
                    let message = "the new build does not fill this Postgres column, so its values become outdated";
                    let remedy = "accept this finding once no query reads the column";
                    findings.push(Finding::new(Changed, place, message, remedy));
                }
            }
        }
    }
    findings
}
