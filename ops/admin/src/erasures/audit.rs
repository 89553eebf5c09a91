//! Removes erased keys from earlier audit entries. The caller, the time, the action and the status stay.
//!
//! The commands name entries by number, so the keys do not enter the log of meta again.

use std::collections::{BTreeMap, BTreeSet};

use abide_access::KeyPath;
use abide_engine::engine::Engine;
use abide_engine::request::EngineError;
use abide_inspect::Filter;
use abide_model::access::{AUDIT_BATCH_MAX, AccessAction, AuditClass, AuditRedaction, AuditRedactions, AuditRow};
use abide_model::erasure::KeySelection;
use abide_model::id::ObjectId;
use abide_model::table::{AuditEntries, Table as _};
use abide_model::view::{RawView, ReadError, View};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::free_text::{self, FilterTexts};

/// Rows that one read on the driver's thread returns.
const STEP_ROWS: usize = 1_000;
/// The method of the entry that every erasure leaves.
const ERASE: &str = "ERASE";

/// An audit entry that names a key.
struct KeyMention {
    /// The stored name. A filter may name none.
    service: Option<String>,
    key: String,
    redaction: AuditRedaction,
}

/// An audit entry that names a key, or has texts that may contain one.
struct Candidate {
    /// The service and the key, as in [`KeyMention`].
    named: Option<(Option<String>, String)>,
    texts: Vec<String>,
    /// Removes the key and all texts, so that concurrent erasures cannot restore each other's keys.
    redaction: AuditRedaction,
}

impl Candidate {
    fn of(number: u64, row: &AuditRow) -> Option<Self> {
        let query = free_text::split_query(&row.path);
        let filter = row.detail.as_deref().and_then(|detail| field(detail, "filter"));
        let mut texts: Vec<_> = query.map(|(_, value)| value.to_owned()).into_iter().collect();
        let mut detail = row.detail.clone();
        if let Some(filter) = &filter
            && let Some(found) = FilterTexts::of(filter)
        {
            texts.extend(found.values);
            detail = detail.map(|detail| with_filter(&detail, filter, &found.redacted));
        }

        if let Some(KeyMention { service, key, redaction }) = mention(number, row) {
            return Some(Self { named: Some((service, key)), texts, redaction });
        }
        let path = query.map_or_else(|| row.path.clone(), |(start, _)| format!("{start}{}", KeyPath::ERASED));
        let redaction = AuditRedaction { class: row.class, number, path, detail };
        (!texts.is_empty()).then_some(Self { named: None, texts, redaction })
    }

    /// Returns whether `is_erased` accepts the named key, or a word of a text.
    fn has_key(&self, is_erased: &dyn Fn(Option<&str>, &str) -> bool) -> bool {
        let names_it = self.named.as_ref().is_some_and(|(service, key)| is_erased(service.as_deref(), key));
        let mut words = self.texts.iter().flat_map(|text| free_text::words(text));
        names_it || words.any(|word| is_erased(None, word))
    }
}

#[derive(Default)]
struct AuditSurvey {
    /// The capacity of the audit log bounds this list.
    candidates: Vec<Candidate>,
    /// The stored names of the services that had an erasure.
    erased_services: BTreeSet<String>,
}

/// Redacts the entries that name one of `keys`.
pub(super) async fn redact_selection(engine: &Engine, keys: &KeySelection) -> Result<(), EngineError> {
    let service = engine.registry().stored_name(&keys.service).to_owned();
    let is_erased = |named: Option<&str>, key: &str| {
        named.is_none_or(|named| named == service) && keys.contains(&keys.service, key)
    };
    let mut candidates = survey(engine).await?.candidates;
    candidates.retain(|candidate| candidate.has_key(&is_erased));
    redact(engine, candidates).await
}

/// Redacts the keys without state of all services that had an erasure. A key or a text without a service counts as a
/// key of each of them.
///
/// This covers the erasures of handlers and later reads of an erased key, because no table holds the erased keys.
pub(super) async fn redact_vanished(engine: &Engine) -> Result<(), EngineError> {
    // An erasure moves from this list to the audit log, so this order cannot miss it.
    let unaudited = engine.erasures().unaudited_services().await?;
    let AuditSurvey { candidates, mut erased_services } = survey(engine).await?;
    erased_services.extend(unaudited);

    let mut by_key = BTreeMap::<(Option<String>, String), Vec<Candidate>>::new();
    for mut candidate in candidates {
        let named = candidate.named.take().unwrap_or_else(|| (None, candidate.texts.join(" ")));
        by_key.entry(named).or_default().push(candidate);
    }

    let mut vanished = Vec::new();
    for ((named, key), candidates) in by_key {
        for service in erased_services.iter().filter(|erased| named.as_ref().is_none_or(|named| named == *erased)) {
            let state = engine.inspection().state(ObjectId { service: service.clone(), key: key.clone() }).await?;
            if state.fields.is_empty() && state.collections.is_empty() {
                vanished.extend(candidates);
                break;
            }
        }
    }
    redact(engine, vanished).await
}

async fn redact(engine: &Engine, candidates: Vec<Candidate>) -> Result<(), EngineError> {
    for batch in candidates.chunks(AUDIT_BATCH_MAX) {
        let entries = batch.iter().map(|candidate| candidate.redaction.clone()).collect();
        engine.access().order(AccessAction::Redact(AuditRedactions { entries })).await?;
    }
    Ok(())
}

async fn survey(engine: &Engine) -> Result<AuditSurvey, EngineError> {
    let mut survey = AuditSurvey::default();
    if !engine.cluster().has_meta_tables() {
        return Ok(survey);
    }
    let stored_name = |service: &str| engine.registry().stored_name(service).to_owned();
    for class in AuditClass::ALL {
        let mut next = Some(0);
        while let Some(from) = next {
            let rows = engine.access().read_meta(move |view| step(view, class, from)).await?;
            next = rows.last().filter(|_| rows.len() == STEP_ROWS).map(|(number, _)| number + 1);
            for (number, row) in rows {
                if row.method == ERASE {
                    survey.erased_services.extend(service_in(&row.path).as_deref().map(stored_name));
                } else if let Some(mut candidate) = Candidate::of(number, &row) {
                    if let Some((Some(service), _)) = &mut candidate.named {
                        *service = stored_name(service);
                    }
                    survey.candidates.push(candidate);
                }
            }
        }
    }
    Ok(survey)
}

/// Returns the entry without its key, if `is_erased` accepts its service and key. A restore calls this, because it
/// repeats erasures without a node.
#[doc(hidden)]
pub fn without_erased_key(row: &AuditRow, is_erased: &dyn Fn(Option<&str>, &str) -> bool) -> Option<AuditRow> {
    let found = Candidate::of(0, row).filter(|found| found.has_key(is_erased))?;
    Some(AuditRow { path: found.redaction.path, detail: found.redaction.detail, ..row.clone() })
}

fn step(view: &dyn RawView, class: AuditClass, from: u64) -> Result<Vec<(u64, AuditRow)>, ReadError> {
    let key = |number| AuditEntries::encode_key(&(class, number));
    let rows = view.page::<AuditEntries>(&key(from), &key(u64::MAX), STEP_ROWS)?;
    Ok(rows.into_iter().map(|((_, number), row)| (number, row)).collect())
}

/// Finds a key in the path of an entry, or in the fields of the request that its detail lists.
fn mention(number: u64, row: &AuditRow) -> Option<KeyMention> {
    let redaction = |path: String, detail: Option<String>| AuditRedaction { class: row.class, number, path, detail };
    if let Some(path) = KeyPath::parse(&row.path) {
        let redaction = redaction(path.with_key(KeyPath::ERASED), None);
        return Some(KeyMention { service: Some(decode(path.service)), key: decode(path.key), redaction });
    }
    let detail = row.detail.as_deref()?;
    // The query may hold an idempotency key that repeats the object's key.
    let path = row.path.split_once('?').map_or(row.path.as_str(), |(path, _)| path);
    let redaction = redaction(path.to_owned(), Some(KeyPath::ERASED.to_owned()));
    if let Some(key) = field(detail, "key").or_else(|| field(detail, "object_key")) {
        return Some(KeyMention { service: field(detail, "service").or_else(|| service_in(path)), key, redaction });
    }
    let filter = Filter::parse(&field(detail, "filter")?).ok()?;
    Some(KeyMention {
        service: filter.value("service").map(str::to_owned),
        key: filter.value("key")?.to_owned(),
        redaction,
    })
}

/// Replaces the filter in a detail, or the whole detail if that has the filter in another spelling.
fn with_filter(detail: &str, filter: &str, replacement: &str) -> String {
    let recorded = format!("filter={}", Value::from(filter));
    if detail.contains(&recorded) {
        detail.replace(&recorded, &format!("filter={}", Value::from(replacement)))
    } else {
        KeyPath::ERASED.to_owned()
    }
}

fn service_in(path: &str) -> Option<String> {
    path.split_once("/services/")?.1.split('/').next().map(decode)
}

fn decode(segment: &str) -> String {
    percent_decode_str(segment).decode_utf8_lossy().into_owned()
}

/// Returns a string from a detail of the form `name=JSON name=JSON`.
fn field(mut detail: &str, wanted: &str) -> Option<String> {
    loop {
        let (name, rest) = detail.split_once('=')?;
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<Value>();
        let value = values.next()?.ok()?;
        if name.trim_start() == wanted {
            return value.as_str().map(str::to_owned);
        }
        detail = &rest[values.byte_offset()..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(path: &str, detail: &str) -> Option<String> {
        let row = AuditRow { path: path.to_owned(), detail: Some(detail.to_owned()), ..AuditRow::default() };
        let KeyMention { service, key, redaction } = mention(0, &row)?;
        assert!(!format!("{redaction:?}").contains("ada"), "{redaction:?}");
        Some(format!("{}/{key}", service.unwrap_or_default()))
    }

    #[test]
    fn key_in_any_recorded_place_is_found() {
        for (path, detail) in [
            ("/services/Ticket/state/ada%20%22x%22", ""),
            ("/v3/services/Ticket/handlers/open/invoke?idempotency_key=ada", r#"key="ada \"x\"""#),
            ("/services/Ticket/state", r#"object_key="ada \"x\"""#),
            ("/schedules/nightly", r#"service="Ticket" key="ada \"x\"" handler="close""#),
            ("/internal/x/kill", r#"dry_run=false filter="service=Ticket key=\"ada \\\"x\\\"\"""#),
        ] {
            assert_eq!(named(path, detail).as_deref(), Some("Ticket/ada \"x\""), "{path}");
        }
    }

    #[test]
    fn redacted_filter_keeps_its_other_conditions() {
        let candidate = |detail: &str| {
            let row = AuditRow { path: "/x/kill".to_owned(), detail: Some(detail.to_owned()), ..AuditRow::default() };
            Candidate::of(0, &row)
        };
        let found = candidate(r#"dry_run=false filter="service=Billing error=ada status=paused""#).unwrap();
        let redacted = found.redaction.detail.unwrap();
        assert_eq!(found.texts, ["ada"]);
        assert_eq!(redacted, r#"dry_run=false filter="service=Billing error=\"(erased)\" status=paused""#);
        assert!(candidate(&redacted).is_none());

        for detail in [r#"filter="target=Cart/ada""#, r#"filter="key=ada status=pasued""#] {
            let redaction = candidate(detail).unwrap().redaction;
            assert!(!format!("{redaction:?}").contains("ada"), "{redaction:?}");
        }
    }

    #[test]
    fn entry_without_a_key_is_left_alone() {
        assert_eq!(named("/tokens", r#"name="key=\"ada\"" role="view""#), None);
        assert_eq!(named("/internal/x/kill", r#"filter="status=paused""#), None);
        assert_eq!(named("/services/Ticket/state/(erased)", "(erased)"), None);
    }
}
