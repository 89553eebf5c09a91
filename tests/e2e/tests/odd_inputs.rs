//! No input ends a node: each parameter of the routes and of the SDK's operations gets empty, huge and odd values.
//!
//! Any response is acceptable. The node must not panic or exit, and its folder must open again.

mod admin;
mod ingress;
mod operations;
mod template;

use std::collections::BTreeMap;
use std::time::Duration;

use e2e::odd::{self, UNKNOWN_OPERATION};
use e2e::random::Random;
use e2e::{Process, Program, Sent};
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use template::{Arguments, RequestTemplate};
use tokio::net::TcpListener;

/// `E2E_SEED` replaces it.
const SEED: u64 = 1;
const REQUESTS_IN_FLIGHT_MAX: usize = 32;
/// Requests per template in which several parameters are odd at once.
const MIXED_REQUESTS: usize = 2;
/// Longest wait for a request that prepares the node. An earlier request may have blocked its key.
const SETUP_PATIENCE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
enum Coverage {
    /// Each parameter gets the huge values, and one other that the seed selects.
    Sampled,
    Complete,
}

struct Trial {
    program: Program,
    process: Process,
    random: Random,
    coverage: Coverage,
    /// The accepted value of a parameter, by its whole name or by the part after its last dot.
    valid: BTreeMap<&'static str, Value>,
    /// The length of the log that has been checked, in bytes.
    checked_bytes: usize,
}

impl Trial {
    fn start(coverage: Coverage) -> Self {
        let program = Program::new(&e2e::program::link(env!("CARGO_BIN_EXE_e2e-sql"), "shelves"));
        let process = program.start();
        let random = Random::from_seed(e2e::told("E2E_SEED").unwrap_or(SEED));
        Self { program, process, random, coverage, valid: valid_values(), checked_bytes: 0 }
    }

    /// Undoes the effects of earlier requests that would keep later ones from reaching any data.
    async fn prepare(&mut self) {
        let Process { ingress, admin, .. } = &self.process;
        let send = async |request: Sent| request.within(SETUP_PATIENCE).answer().await;
        drop(send(admin.json("/holds/resume", json!({ "service": "Shelf" }))).await);
        drop(send(ingress.json("/Shelf/a/stock", "a")).await);
        if let Ok(answer) = send(ingress.json("/Shelf/a/wait/send", "awakeable")).await {
            self.valid.insert("invocations.id", answer.field("invocationId"));
        }
        if let Ok(answer) = send(ingress.get("/Shelf/awakeable/label")).await {
            self.valid.insert("awakeable", answer.json());
        }
    }

    fn valid_arguments(&self, template: &RequestTemplate) -> Arguments {
        let mut arguments = Arguments::new();
        for name in template.parameters() {
            let last_part = name.rsplit('.').next().unwrap();
            let value = match self.valid.get(name.as_str()).or(self.valid.get(last_part)) {
                _ if name.starts_with('#') => json!(1),
                Some(value) => value.clone(),
                None => json!("a"),
            };
            arguments.insert(name, value);
        }
        arguments
    }

    fn odd_values(&mut self, name: &str, valid: &Value) -> Vec<Value> {
        let (mut values, others) = if name.starts_with('#') {
            let mut extremes = odd::numbers();
            let others = extremes.split_off(2);
            (extremes, others)
        } else {
            (odd::huge_texts(valid.as_str().unwrap_or_default()), odd::texts())
        };
        match self.coverage {
            Coverage::Sampled => values.push(self.random.one_of(&others)),
            Coverage::Complete => values.extend(others),
        }
        values
    }

    async fn send_all(&mut self, templates: Vec<RequestTemplate>) {
        for template in templates {
            self.prepare().await;
            self.send_variants(&template).await;
            self.assert_unharmed(&template.to_string());
        }
    }

    async fn send_variants(&mut self, template: &RequestTemplate) {
        let valid = self.valid_arguments(template);
        let mut variants = Vec::new();
        let mut mixed = vec![valid.clone(); MIXED_REQUESTS];
        for name in template.varied_parameters() {
            let values = self.odd_values(&name, &valid[&name]);
            for arguments in &mut mixed {
                arguments.insert(name.clone(), self.random.one_of(&values));
            }
            for value in values {
                let mut arguments = valid.clone();
                arguments.insert(name.clone(), value);
                variants.push(arguments);
            }
        }
        if template.varied_parameters().len() > 1 {
            variants.extend(mixed);
        }

        let mut fill = |arguments| template.fill(&self.process, arguments, &self.random.text(12));
        let last = fill(&valid);
        let requests: Vec<_> = variants.iter().map(fill).collect();
        stream::iter(requests)
            .for_each_concurrent(REQUESTS_IN_FLIGHT_MAX, async |request| drop(request.answer().await))
            .await;

        // The valid request goes last, because it may remove what the others refer to.
        if let Ok(answer) = last.answer().await {
            assert_ne!(answer.status, UNKNOWN_OPERATION, "the application lacks {template}");
        }
    }

    fn assert_unharmed(&mut self, cause: &str) {
        if let Some(exit) = self.process.has_ended() {
            panic!("the node has exited after {cause}: {exit}");
        }
        let log = self.process.said();
        let unchecked = log.get(self.checked_bytes..).unwrap_or(&log);
        let panic = unchecked.lines().find(|line| line.contains("panicked at"));
        assert_eq!(panic, None, "after {cause}");
        self.checked_bytes = log.len();
    }

    /// Restarts the node, because only a checkpoint passes the written keys to the store.
    async fn finish(mut self) {
        self.process.stop();
        self.process = self.program.start();
        self.checked_bytes = 0;
        self.process.ingress.json("/Shelf/last/stock", "a").ok::<()>().await;
        self.assert_unharmed("its restart");
        self.process.stop();
    }
}

/// Other parameters get `a` or 1. Requests that block or erase their target get `Delivery`.
fn valid_values() -> BTreeMap<&'static str, Value> {
    let texts = [
        ("service", "Shelf"),
        ("services.name", "Shelf"),
        ("erasures.service", "Delivery"),
        ("pause.service", "Delivery"),
        ("handler", "stock"),
        ("field", "items"),
        ("collection", "items"),
        ("index", "by_label"),
        ("kind", "token"),
        ("role", "view"),
        ("partition", "0"),
        ("partitions.id", "0"),
        ("seq", "1"),
        ("number", "17"),
        ("schedules.order", "trigger"),
        ("version", "0"),
        ("as_of", "2026-01-01T00:00:00Z"),
        ("every", "1h"),
        ("to", "earliest"),
        ("pattern", "*"),
        ("sink", "service://Shelf/stock"),
        ("query", "SELECT 1"),
    ];
    texts.into_iter().map(|(name, text)| (name, text.into())).collect()
}

async fn try_admin_routes(coverage: Coverage) {
    // The node may connect to this address only. Its connections end at once.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });

    let mut trial = Trial::start(coverage);
    let settings = trial.process.admin.get("/cluster/settings").ok().await;
    trial.send_all(admin::templates(address)).await;
    trial.send_all(admin::setting_templates(&settings)).await;
    trial.finish().await;
}

async fn try_templates(templates: Vec<RequestTemplate>, coverage: Coverage) {
    let mut trial = Trial::start(coverage);
    trial.send_all(templates).await;
    trial.finish().await;
}

#[tokio::test]
async fn admin_routes_with_odd_values_end_no_node() {
    try_admin_routes(Coverage::Sampled).await;
}

#[tokio::test]
async fn ingress_routes_with_odd_values_end_no_node() {
    try_templates(ingress::templates(), Coverage::Sampled).await;
}

#[tokio::test]
async fn operations_with_odd_values_end_no_node() {
    try_templates(operations::templates(), Coverage::Sampled).await;
}

#[tokio::test]
async fn every_odd_value_in_admin_routes_ends_no_node() {
    try_admin_routes(Coverage::Complete).await;
}

#[tokio::test]
async fn every_odd_value_in_ingress_routes_ends_no_node() {
    try_templates(ingress::templates(), Coverage::Complete).await;
}

#[tokio::test]
async fn every_odd_value_in_operations_ends_no_node() {
    try_templates(operations::templates(), Coverage::Complete).await;
}
