//! `abide subscriptions`: connects Kafka topics to handlers, and controls the reading.

use abide_api::{KafkaSubscription, KafkaSubscriptions, SeekBody, SubscriptionBody, SubscriptionStatus};
use clap::Subcommand;
use serde_json::json;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::kafka_clusters::{ClientProperty, by_name, parse_property, property_lines};
use crate::paging::WatchArgs;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean};

#[derive(Subcommand)]
pub(crate) enum SubscriptionsCommand {
    /// List the subscriptions, with their lag and last error.
    #[command(visible_alias = "ls")]
    List(WatchArgs),
    /// Show the offset, lag and last error of each partition of a subscription.
    Describe {
        /// The subscription.
        id: String,
    },
    /// Invoke a handler for each record of a topic.
    Create {
        /// The topic, as `kafka://CLUSTER/TOPIC`.
        source: String,
        /// The handler, as `service://SERVICE/HANDLER`.
        sink: String,
        /// Options, such as `auto.offset.reset=earliest`. They override the properties of the cluster.
        #[arg(value_name = "NAME=VALUE", value_parser = parse_property)]
        options: Vec<ClientProperty>,
        /// The id of a subscription of Restate, whose offsets this one takes over.
        #[arg(long)]
        id: Option<String>,
    },
    /// Stop reading. Records that were read still run.
    Pause {
        /// The subscription.
        id: String,
    },
    /// Continue reading after a pause.
    Resume {
        /// The subscription.
        id: String,
    },
    /// Continue at another place, which skips or repeats records. It also ends a stop.
    Seek {
        /// The subscription.
        id: String,
        /// `earliest`, `latest`, a past time such as `2026-01-31T06:00Z`, or an offset. An offset needs --partition.
        to: String,
        /// Move only this partition of the topic.
        #[arg(long)]
        partition: Option<u32>,
    },
    /// Delete a subscription. If it is created again, it continues at its offsets.
    #[command(visible_alias = "rm")]
    Delete {
        /// The subscription.
        id: String,
    },
}

pub(crate) fn run(context: &CliContext, command: SubscriptionsCommand) -> Result<(), CliError> {
    let CliContext { admin, output, .. } = context;
    let order = |id: &str, order: &str| Path::of(["subscriptions", id, order]);
    let subscription = match command {
        SubscriptionsCommand::List(WatchArgs { watch }) => {
            return context.show(&Path::of(["subscriptions"]), watch, |all: &KafkaSubscriptions, style| {
                list(&all.subscriptions, style)
            });
        }
        SubscriptionsCommand::Delete { id } => {
            output.confirm(&format!("Delete {}?", clean(&id)))?;
            admin.send(&Method::DELETE, &Path::of(["subscriptions", &id]))?.success()?;
            return output.result(&json!({ "id": id }), |_| format!("Deleted {}\n", clean(&id)));
        }
        SubscriptionsCommand::Describe { id } => admin.get::<KafkaSubscription>(&Path::of(["subscriptions", &id]))?,
        SubscriptionsCommand::Create { source, sink, options, id } => {
            let body = SubscriptionBody { source, sink, options: Some(by_name(options)), id };
            admin.request_with(&Method::POST, &Path::of(["subscriptions"]), &body)?
        }
        SubscriptionsCommand::Pause { id } => admin.request(&Method::PATCH, &order(&id, "pause"))?,
        SubscriptionsCommand::Resume { id } => admin.request(&Method::PATCH, &order(&id, "resume"))?,
        SubscriptionsCommand::Seek { id, to, partition } => {
            output.confirm(&format!("Move {} to {}? This skips or repeats records.", clean(&id), clean(&to)))?;
            admin.request_with(&Method::PATCH, &order(&id, "seek"), &SeekBody { to, partition })?
        }
    };
    output.result(&subscription, |style| describe(&subscription, style))
}

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("ID"),
    TableColumn::new("SOURCE").shrinks(16),
    TableColumn::new("SINK").shrinks(16),
    TableColumn::new("STATUS"),
    TableColumn::new("LAG").right(),
];

const PARTITION_COLUMNS: &[TableColumn] = &[
    TableColumn::new("PARTITION").right(),
    TableColumn::new("STATUS"),
    TableColumn::new("OFFSET").right(),
    TableColumn::new("LAG").right(),
    TableColumn::new("LAST ERROR").shrinks(20),
];

fn list(subscriptions: &[KafkaSubscription], style: &Style) -> String {
    let row = |it: &KafkaSubscription| {
        let lag = it.lag.to_string();
        vec![clean(&it.id).into(), clean(&it.source).into(), clean(&it.sink).into(), status(it.status), lag.into()]
    };
    let mut text = table::render_or("No subscriptions.", COLUMNS, subscriptions.iter().map(row), style);
    // A column would cut the errors.
    text.extend(subscriptions.iter().filter_map(|subscription| {
        let at = style.time(subscription.last_error_at?);
        let error = clean(subscription.last_error.as_ref()?);
        Some(format!("\nLast error of {} ({at}): {error}\n", clean(&subscription.id)))
    }));
    text
}

fn describe(subscription: &KafkaSubscription, style: &Style) -> String {
    let rows = subscription.partitions.iter().map(|it| {
        let error = it.last_error.as_deref().map(clean);
        let number = it.partition.to_string();
        vec![number.into(), status(it.status), TableCell::number(it.offset), it.lag.to_string().into(), error.into()]
    });
    let mut text = list(std::slice::from_ref(subscription), style);
    if !subscription.options.is_empty() {
        text += &format!("\nOptions:\n{}", property_lines(&subscription.options));
    }
    text + "\n" + &table::render(PARTITION_COLUMNS, rows, style)
}

fn status(status: SubscriptionStatus) -> TableCell {
    let tone = match status {
        SubscriptionStatus::Reading => Tone::Good,
        SubscriptionStatus::Paused => Tone::Calm,
        SubscriptionStatus::Waiting => Tone::Warning,
        SubscriptionStatus::Failing | SubscriptionStatus::Stopped => Tone::Bad,
        SubscriptionStatus::Unknown => Tone::Faint,
    };
    TableCell::toned(status.to_string(), tone)
}
