//! Compares the routes on the manual's page about the ingress with the parser of paths.

use std::collections::BTreeSet;

use abide_sdk::service::Kind;

use crate::ingress::path::{IndexPath, IngressRoute, InvokePath, ResultTarget, parse};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../manual/src/reference/ingress.md");

/// Returns the paths under `/restate` that the page names, with a plain word for each placeholder.
fn documented_paths() -> Vec<String> {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let prose: String = page.split("```").step_by(2).collect();
    let spans = prose.split('`').skip(1).step_by(2);
    let paths = spans.filter_map(|span| span.find("/restate/").map(|start| &span[start..]));
    paths.map(|path| path.replace("{target}", "Counter/key/add").replace(['{', '}', ' '], "")).collect()
}

/// Numbers the forms of routes. A new form needs a number here, and then a row on the page.
fn form(route: &IngressRoute<'_>) -> usize {
    match route {
        IngressRoute::Invoke(InvokePath { scope: None, .. }) => 0,
        IngressRoute::Invoke(InvokePath { scope: Some(_), .. }) => 1,
        IngressRoute::Result { of: ResultTarget::Id(_), .. } => 2,
        IngressRoute::Result { of: ResultTarget::Idempotent { .. }, .. } => 3,
        IngressRoute::Result { of: ResultTarget::Workflow { .. }, .. } => 4,
        IngressRoute::ResultByBody { .. } => 5,
        IngressRoute::Lookup => 6,
        IngressRoute::Awakeable { .. } => 7,
        IngressRoute::Signal { .. } => 8,
        IngressRoute::Health => 9,
        IngressRoute::Live => 10,
        IngressRoute::LiveToken => 11,
        IngressRoute::Index(IndexPath { is_count: false, .. }) => 12,
        IngressRoute::Index(IndexPath { is_count: true, .. }) => 13,
        IngressRoute::Transaction(_) => 14,
        IngressRoute::Batch(_) => 15,
        IngressRoute::Retention { .. } => 16,
        IngressRoute::LiveSet => 17,
        IngressRoute::Ready => FORMS - 1,
    }
}

const FORMS: usize = 19;

#[test]
fn documented_routes_exist_and_cover_every_form() {
    let mut forms = BTreeSet::new();
    for path in documented_paths() {
        let route = parse(&path, |_| Some(Kind::Object)).unwrap_or_else(|error| panic!("{path}: {error:?}"));
        forms.insert(form(&route));
    }
    assert_eq!(forms, (0..FORMS).collect::<BTreeSet<_>>());
}
