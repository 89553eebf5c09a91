//! The routes of the admin API, from which its OpenAPI description is made.

use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::{
    AnswerBody, Batch, BatchDone, Cluster, Deployment, DeploymentBody, DeploymentChange, Deployments, Edited, Handler,
    Handlers, Hashes, Health, InvocationDetails, Invocations, InvokeBody, Invoked, Journal, Keys, LetterDetails,
    Letters, NodeBody, NodeDetails, Nodes, Now, Partition, PartitionMoved, Partitions, Recording, Redriven, Renewed,
    ScheduleBody, ScheduleDetails, Schedules, Service, ServiceChange, Services, Setting, SettingBody, Settings,
    SnapshotBody, Snapshots, SnapshotsMade, State, StateChange, StateReplacement, Transfers, Verified, VerifyBody,
    Version,
};

/// A request that the admin API takes.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// Its method, in lower case.
    pub method: &'static str,
    /// The path, with parameters in braces.
    pub path: &'static str,
    /// The summary of the operation.
    pub about: &'static str,
    /// The names and descriptions of the query parameters.
    pub query: &'static [(&'static str, &'static str)],
    /// The schema of the request body.
    pub body: Option<Document>,
    /// The schema of the response body.
    pub answer: Option<Document>,
}

/// Gives the schema of a document.
pub type Document = fn(&mut SchemaGenerator) -> Schema;

const LIMIT: (&str, &str) = ("limit", "how many, 1 to 1,000");
const AFTER: (&str, &str) = ("after", "`next` of the page before");
const FILTER: (&str, &str) = ("filter", "conditions that must all hold: `status=paused service=Account older=1h`");

/// All routes, by topic.
pub const ROUTES: &[Route] = &[
    get("/health", "Whether the node serves").answers(of::<Health>),
    get("/version", "The build, and the versions of this API that it serves").answers(of::<Version>),
    get("/metrics", "Metrics for Prometheus, as text"),
    get("/openapi", "This description"),
    get("/now", "What needs somebody, and what is under way").answers(of::<Now>),
    // Services.
    get("/services", "What is bound").answers(of::<Services>),
    get("/services/{name}", "One service").answers(of::<Service>),
    patch("/services/{name}", "Has a service of a deployment run otherwise, until it is registered again")
        .takes(of::<ServiceChange>)
        .answers(of::<Service>),
    get("/services/{name}/openapi", "How a service is called, as OpenAPI"),
    get("/services/{name}/handlers", "Handlers of a service").answers(of::<Handlers>),
    get("/services/{name}/handlers/{handler}", "One handler").answers(of::<Handler>),
    post(
        "/services/{name}/handlers/{handler}/invoke",
        "Invokes a handler, private ones too; answered once it is accepted",
    )
    .takes(of::<InvokeBody>)
    .answers(of::<Invoked>),
    // Deployments.
    get("/deployments", "Services that run elsewhere, the latest first").answers(of::<Deployments>),
    post("/deployments", "Registers a deployment, and uses its services")
        .takes(of::<DeploymentBody>)
        .answers(of::<Deployment>),
    get("/deployments/{id}", "One deployment").answers(of::<Deployment>),
    patch("/deployments/{id}", "Changes where it is and what it is sent; it keeps its place among the others")
        .takes(of::<DeploymentChange>)
        .answers(of::<Deployment>),
    delete("/deployments/{id}", "Forgets one").query(&[("force", "true: even if invocations need it")]),
    post("/query", "Counts a deployment's unfinished invocations for Restate's command; other SQL is refused"),
    get("/subscriptions", "An empty list for Restate's tools: Abide has no Kafka subscriptions"),
    get("/kafka-clusters", "An empty list for Restate's tools: Abide connects to no Kafka cluster"),
    // Invocations.
    get("/invocations", "Those that match").query(&[FILTER, LIMIT, AFTER]).answers(of::<Invocations>),
    get("/invocations/{id}", "All that is known of one").answers(of::<InvocationDetails>),
    delete("/invocations/{id}", "Ends one").query(&[("mode", "cancel, kill or purge")]),
    get("/invocations/{id}/journal", "A part of its journal")
        .query(&[("from", "index of the first entry"), LIMIT])
        .answers(of::<Journal>),
    get("/invocations/{id}/recording", "A flow under way, to be replayed against other code in a test")
        .answers(of::<Recording>),
    patch(
        "/invocations/{id}/{order}",
        "Cancel, kill, pause, resume, reschedule, restart-as-new, purge or purge-journal",
    )
    .query(&[
        ("deployment", "of resume and restart-as-new: keep, latest, or a version of the code"),
        ("from", "of restart-as-new: the last journal entry that is taken over"),
        ("at", "of reschedule: when it is to start"),
        ("delay", "of reschedule: after how long it is to start"),
    ])
    .answers(of::<Renewed>),
    post("/invocations/{id}/awakeables/{number}", "Completes an awakeable in the place of who owes it")
        .takes(of::<AnswerBody>),
    post("/invocations/{id}/signals/{name}", "Gives it a signal").takes(of::<AnswerBody>),
    post("/internal/invocations_batch_operations/{order}", "One order for many")
        .takes(of::<Batch>)
        .answers(of::<BatchDone>),
    // State.
    get("/services/{name}/keys", "Keys that have state")
        .query(&[("prefix", "how they begin"), LIMIT, AFTER])
        .answers(of::<Keys>),
    get("/services/{name}/state/{key}", "The state of an object").answers(of::<State>),
    patch("/services/{name}/state/{key}", "Changes some fields").takes(of::<StateChange>).answers(of::<Edited>),
    delete("/services/{name}/state/{key}", "Removes all fields")
        .query(&[("version", "the state that was read: another one is not removed")])
        .answers(of::<Edited>),
    post("/services/{name}/state", "Replaces a whole state").takes(of::<StateReplacement>).answers(of::<Edited>),
    // Dead letters.
    get("/deadletters", "One-way invocations that failed")
        .query(&[("service", "of this one only"), LIMIT, AFTER])
        .answers(of::<Letters>),
    post("/deadletters/{service}/redrive", "Invokes them again").query(&[LIMIT]).answers(of::<Redriven>),
    get("/deadletters/{service}/{partition}/{seq}", "One, with its input").answers(of::<LetterDetails>),
    delete("/deadletters/{service}/{partition}/{seq}", "Forgets one"),
    post("/deadletters/{service}/{partition}/{seq}/redrive", "Invokes it again").answers(of::<Renewed>),
    // Schedules.
    get("/schedules", "By name").query(&[LIMIT, AFTER]).answers(of::<Schedules>),
    get("/schedules/{name}", "One, with its runs and what is due next").answers(of::<ScheduleDetails>),
    put("/schedules/{name}", "Makes one, or replaces it")
        .query(&[("create_only", "true: one that is there is not replaced")])
        .takes(of::<ScheduleBody>)
        .answers(of::<ScheduleDetails>),
    patch("/schedules/{name}", "Changes one").takes(of::<ScheduleBody>).answers(of::<ScheduleDetails>),
    patch("/schedules/{name}/{order}", "Pause, resume or trigger").answers(of::<ScheduleDetails>),
    delete("/schedules/{name}", "Removes one; runs under way go on"),
    // The cluster.
    get("/cluster", "Nodes, partitions, settings, and what is wrong").answers(of::<Cluster>),
    get("/cluster/nodes", "Its nodes").answers(of::<Nodes>),
    get("/cluster/nodes/{id}", "One node").answers(of::<NodeDetails>),
    post("/cluster/nodes/{id}/drain", "Has leaders and replicas leave a node").answers(of::<NodeDetails>),
    post("/cluster/nodes/{id}/activate", "Takes a drain back").answers(of::<NodeDetails>),
    post("/cluster/nodes/{id}/remove", "Removes a node for ever")
        .query(&[("force", "true: replicas of a dead node are given up")])
        .answers(of::<NodeDetails>),
    post("/cluster/nodes/{id}/replace", "Has others take over from a dead node, and removes it")
        .answers(of::<NodeDetails>),
    get("/cluster/partitions", "Its partitions").answers(of::<Partitions>),
    post("/cluster/partitions/{id}/leader", "Has another node lead")
        .takes(of::<NodeBody>)
        .answers(of::<PartitionMoved>),
    put("/cluster/partitions/{id}/pin", "Has a node lead whenever it can")
        .takes(of::<NodeBody>)
        .answers(of::<Partition>),
    delete("/cluster/partitions/{id}/pin", "Takes a pin away").answers(of::<Partition>),
    post("/cluster/leaders/balance", "Spreads leaders at once").answers(of::<Transfers>),
    get("/cluster/settings", "Settings that hold on all nodes").answers(of::<Settings>),
    get("/cluster/settings/{name}", "One setting").answers(of::<Setting>),
    put("/cluster/settings/{name}", "Sets it").takes(of::<SettingBody>).answers(of::<Setting>),
    delete("/cluster/settings/{name}", "Back to its default").answers(of::<Setting>),
    get("/cluster/hashes", "Whether replicas have the same state").answers(of::<Hashes>),
    post("/cluster/hashes/check", "The same; waits a moment for what is not comparable yet").answers(of::<Hashes>),
    // Snapshots.
    get("/cluster/snapshots", "What is saved outside of the nodes")
        .query(&[("partition", "of this one only"), ("limit", "how many of each partition")])
        .answers(of::<Snapshots>),
    post("/cluster/snapshots", "Saves a partition, or all").takes(of::<SnapshotBody>).answers(of::<SnapshotsMade>),
    post("/cluster/snapshots/verify", "Checks a snapshot").takes(of::<VerifyBody>).answers(of::<Verified>),
];

fn of<T: JsonSchema>(schemas: &mut SchemaGenerator) -> Schema {
    schemas.subschema_for::<T>()
}

const fn get(path: &'static str, about: &'static str) -> Route {
    route("get", path, about)
}

const fn post(path: &'static str, about: &'static str) -> Route {
    route("post", path, about)
}

const fn put(path: &'static str, about: &'static str) -> Route {
    route("put", path, about)
}

const fn patch(path: &'static str, about: &'static str) -> Route {
    route("patch", path, about)
}

const fn delete(path: &'static str, about: &'static str) -> Route {
    route("delete", path, about)
}

const fn route(method: &'static str, path: &'static str, about: &'static str) -> Route {
    Route { method, path, about, query: &[], body: None, answer: None }
}

impl Route {
    const fn query(self, query: &'static [(&'static str, &'static str)]) -> Self {
        Self { query, ..self }
    }

    const fn takes(self, body: Document) -> Self {
        Self { body: Some(body), ..self }
    }

    const fn answers(self, answer: Document) -> Self {
        Self { answer: Some(answer), ..self }
    }
}
