//! `abide kafka-clusters`: adds, lists, changes and deletes Kafka clusters.

use std::collections::BTreeMap;

use abide_api::{KafkaCluster, KafkaClusterBody, KafkaClusterChange, KafkaClusters};
use clap::Subcommand;
use serde_json::json;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::text::clean;

#[derive(Subcommand)]
pub(crate) enum KafkaClustersCommand {
    /// List the Kafka clusters with their properties. Secrets are masked.
    #[command(visible_alias = "ls")]
    List,
    /// Add a Kafka cluster.
    Create {
        /// Its name in subscriptions.
        name: String,
        /// Properties of librdkafka, such as `bootstrap.servers=broker:9092`.
        #[arg(value_name = "NAME=VALUE", required = true, value_parser = parse_property)]
        properties: Vec<ClientProperty>,
    },
    /// Change properties of a Kafka cluster. Its subscriptions connect again.
    Update {
        /// The cluster.
        name: String,
        /// The properties to set. An empty value removes one.
        #[arg(value_name = "NAME=VALUE", required = true, value_parser = parse_property)]
        properties: Vec<ClientProperty>,
    },
    /// Delete a Kafka cluster.
    #[command(visible_alias = "rm")]
    Delete {
        /// The cluster.
        name: String,
        /// Delete its subscriptions too.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Clone)]
pub(crate) struct ClientProperty {
    name: String,
    value: String,
}

pub(crate) fn parse_property(text: &str) -> Result<ClientProperty, &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok(ClientProperty { name: name.to_owned(), value: value.to_owned() })
}

pub(crate) fn by_name(properties: Vec<ClientProperty>) -> BTreeMap<String, String> {
    properties.into_iter().map(|property| (property.name, property.value)).collect()
}

pub(crate) fn property_lines(properties: &BTreeMap<String, String>) -> String {
    properties.iter().map(|(name, value)| format!("  {}={}\n", clean(name), clean(value))).collect()
}

pub(crate) fn run(context: &CliContext, command: KafkaClustersCommand) -> Result<(), CliError> {
    let CliContext { admin, output, .. } = context;
    match command {
        KafkaClustersCommand::List => {
            let all = admin.get::<KafkaClusters>(&Path::of(["kafka-clusters"]))?;
            output.result(&all, |_| match all.clusters.as_slice() {
                [] => "No Kafka clusters.\n".to_owned(),
                clusters => clusters.iter().map(describe).collect(),
            })
        }
        KafkaClustersCommand::Create { name, properties } => {
            let body = KafkaClusterBody { name, properties: by_name(properties) };
            let cluster = admin.request_with::<KafkaCluster>(&Method::POST, &Path::of(["kafka-clusters"]), &body)?;
            output.result(&cluster, |_| describe(&cluster))
        }
        KafkaClustersCommand::Update { name, properties: changed } => {
            let path = Path::of(["kafka-clusters", &name]);
            let mut properties = admin.get::<KafkaCluster>(&path)?.read().properties;
            properties.extend(by_name(changed));
            properties.retain(|_, value| !value.is_empty());
            let cluster =
                admin.request_with::<KafkaCluster>(&Method::PATCH, &path, &KafkaClusterChange { properties })?;
            output.result(&cluster, |_| describe(&cluster))
        }
        KafkaClustersCommand::Delete { name, force } => {
            let shown = clean(&name);
            output.confirm(&format!("Delete {shown}{}?", if force { " and its subscriptions" } else { "" }))?;
            let path = Path::of(["kafka-clusters", &name]).with("force", force.then_some(true));
            admin.send(&Method::DELETE, &path)?.success()?;
            output.result(&json!({ "name": name }), |_| format!("Deleted {shown}\n"))
        }
    }
}

fn describe(cluster: &KafkaCluster) -> String {
    format!("{}\n{}", clean(&cluster.name), property_lines(&cluster.properties))
}
