//! Collects everything that a node shows or stores, and searches it for a text.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use abide_api::{QueryTable, ROUTES};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use e2e::cluster::Node;
use serde_json::json;

use crate::sql;

/// Lists whose content depends on parameters. They name no marker, because responses repeat their parameters.
const LISTS: [&str; 4] =
    ["/invocations?sort=newest", "/invocations?filter=status%3Dcompleted", "/search?text=cust", "/audit?limit=1000"];
const PAGES: [&str; 3] = ["/ui", "/ui/objects?service=Onboarding", "/ui/invocations?filter=status%3Dcompleted"];

/// Texts by their source, such as `admin /invocations` or `file state/engine/0.jnl`.
#[derive(Default)]
pub(super) struct Texts(BTreeMap<String, String>);

impl Texts {
    /// Reads all `GET` routes without a key, the results of `invocations`, all SQL tables and all linked pages.
    pub(super) async fn of_responses(node: &Node, invocations: &[String]) -> Self {
        let mut texts = Self::default();
        let routes = ROUTES.iter().filter(|route| route.method == "get");
        for path in routes.flat_map(|route| paths(route.path, invocations)).chain(LISTS.map(str::to_owned)) {
            let answer = node.admin.get(&path).expect().await;
            assert!(answer.status < 500, "{path}: {}", answer.text());
            texts.add(format!("admin {path}"), &answer.body);
        }
        for id in invocations {
            let path = format!("/restate/invocation/{id}/output");
            texts.add(format!("ingress {path}"), &node.ingress.get(&path).expect().await.body);
        }
        let tables = sql::rows(&node.admin, "SELECT DISTINCT table_name FROM information_schema.columns").await;
        for table in tables.as_array().unwrap().iter().map(|row| row[0].as_str().unwrap()) {
            let query = node.admin.json("/query", json!({ "query": format!("SELECT * FROM \"{table}\"") }));
            let answer = query.header("accept", QueryTable::MEDIA_TYPE).expect().await;
            assert!(answer.status == 200 && answer.field("error").is_null(), "{table}: {}", answer.text());
            texts.add(format!("sql {table}"), &answer.body);
        }
        let mut open: Vec<_> = PAGES.map(str::to_owned).into();
        open.extend(invocations.iter().map(|id| format!("/ui/invocations/{id}")));
        let mut seen: BTreeSet<_> = open.iter().cloned().collect();
        while let Some(path) = open.pop() {
            let answer = node.admin.get(&path).expect().await;
            let page = String::from_utf8_lossy(&answer.body).replace("<wbr>", "");
            open.extend(links(&page).filter(|link| seen.insert(link.clone())));
            texts.add(format!("ui {path}"), page.as_bytes());
        }
        texts
    }

    pub(super) fn of_files(node: &Node) -> Self {
        let mut texts = Self::default();
        texts.add_files(&node.data(), &node.data());
        texts
    }

    fn add_files(&mut self, root: &Path, path: &Path) {
        if let Ok(entries) = fs::read_dir(path) {
            entries.for_each(|entry| self.add_files(root, &entry.unwrap().path()));
        } else if let Ok(content) = fs::read(path) {
            let source = format!("file {}", path.strip_prefix(root).unwrap().display());
            self.add(source, &e2e::files::searchable(&content));
        }
    }

    fn add(&mut self, source: String, content: &[u8]) {
        self.0.insert(source, String::from_utf8_lossy(content).into_owned());
    }

    /// Returns the sources that contain `marker` as text, in hex or in base64.
    pub(super) fn find(&self, marker: &str) -> Vec<&str> {
        let mut forms = vec![marker.to_owned(), marker.bytes().map(|byte| format!("{byte:02x}")).collect()];
        for skipped in 0..3 {
            let bytes = &marker.as_bytes()[skipped..];
            forms.push(STANDARD_NO_PAD.encode(&bytes[..bytes.len() / 3 * 3]));
        }
        let found = self.0.iter().filter(|(_, text)| forms.iter().any(|form| text.contains(form)));
        found.map(|(source, _)| source.as_str()).collect()
    }

    #[track_caller]
    pub(super) fn assert_has(&self, marker: &str, source: &str) {
        let found = self.find(marker);
        assert!(found.iter().any(|name| name.contains(source)), "`{source}` lacks `{marker}`; it is in {found:#?}");
    }
}

/// Returns the paths that a pattern of the route table yields with the values of the test.
fn paths(pattern: &str, invocations: &[String]) -> Vec<String> {
    let mut paths = vec![String::new()];
    for segment in pattern.split('/').skip(1) {
        let values: Vec<&str> = match segment {
            "{key}" => Vec::new(),
            "{id}" if pattern.starts_with("/invocations") => invocations.iter().map(String::as_str).collect(),
            "{id}" => vec!["n1"],
            "{name}" | "{service}" => vec!["Customer", "Onboarding"],
            "{handler}" => vec!["open", "refuse", "run"],
            "{partition}" => vec!["0", "1", "p0", "p1"],
            _ if segment.starts_with('{') => vec!["0", "1"],
            _ => vec![segment],
        };
        paths = paths.iter().flat_map(|path| values.iter().map(move |value| format!("{path}/{value}"))).collect();
    }
    paths
}

/// Returns the links to pages of the UI. Those with a query are views of the same rows, or actions.
fn links(page: &str) -> impl Iterator<Item = String> {
    let targets = page.split("<a ").filter_map(|tag| tag.split_once('>')?.0.split_once("href=\"")?.1.split('"').next());
    targets.filter(|target| target.starts_with("/ui/") && !target.contains(['?', '#'])).map(str::to_owned)
}
