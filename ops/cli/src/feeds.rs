//! `abide feeds`: lists, creates, drops and reads feeds.

use std::time::Duration;

use abide_api::{FEED_START, FeedChange, FeedList, FeedPage, FeedSummary};
use clap::{Args, Subcommand};
use serde_json::json;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::indexes::status;
use crate::paging::WatchArgs;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, clean};

/// The longest wait of one request of `--follow`. Proxies close idle connections.
const FOLLOW_WAIT_MAX: Duration = Duration::from_secs(20);

#[derive(Subcommand)]
pub(crate) enum FeedsCommand {
    /// List the feeds, with their progress.
    #[command(visible_alias = "ls")]
    List(WatchArgs),
    /// Create the feed of a service. It also includes the existing objects.
    Create {
        /// The object type or workflow.
        service: String,
    },
    /// Remove the feed of a service. The state stays.
    Drop {
        /// The object type or workflow.
        service: String,
    },
    /// Print a page of changes, and the position after it.
    Read(FeedReadArgs),
}

#[derive(Args)]
pub(crate) struct FeedReadArgs {
    /// The object type or workflow.
    service: String,
    /// The position that an earlier page returned.
    #[arg(long, value_name = "POSITION", default_value = FEED_START, allow_hyphen_values = true)]
    after: String,
    /// The most changes in a page, up to 1000.
    #[arg(long, value_name = "N")]
    limit: Option<u32>,
    /// Print all pages, and then wait for more. With --json, each line is one page.
    #[arg(long)]
    follow: bool,
}

pub(crate) fn run(context: &CliContext, command: FeedsCommand) -> Result<(), CliError> {
    let CliContext { admin, output, .. } = context;
    match command {
        FeedsCommand::List(WatchArgs { watch }) => {
            context.show(&Path::of(["feeds"]), watch, |all: &FeedList, style| list(&all.feeds, style))
        }
        FeedsCommand::Create { service } => {
            admin.send(&Method::PUT, &Path::of(["feeds", &service]))?.success()?;
            output.result(&json!({ "service": service }), |_| format!("Created the feed of {}\n", clean(&service)))
        }
        FeedsCommand::Drop { service } => {
            output.confirm(&format!("Drop the feed of {}? Its readers lose their positions.", clean(&service)))?;
            admin.send(&Method::DELETE, &Path::of(["feeds", &service]))?.success()?;
            output.result(&json!({ "service": service }), |_| format!("Dropping the feed of {}\n", clean(&service)))
        }
        FeedsCommand::Read(args) => read(context, args),
    }
}

fn read(context: &CliContext, args: FeedReadArgs) -> Result<(), CliError> {
    let CliContext { admin, output, timeout, .. } = context;
    let FeedReadArgs { service, mut after, limit, follow } = args;
    let wait = follow.then(|| format!("{}ms", FOLLOW_WAIT_MAX.min(*timeout / 2).as_millis()));
    loop {
        let path = Path::of(["feeds", &service]).with("after", Some(&after)).with("limit", limit);
        let page = admin.get::<FeedPage>(&path.with("wait", wait.as_ref()))?;
        if !follow {
            let state = if page.caught_up { "Caught up" } else { "More changes follow" };
            let end = format!("{state}. Continue with --after {}\n", clean(&page.next));
            return output.result(&page, |_| lines(&page.changes) + &end);
        }
        output.item(&page, || lines(&page.changes))?;
        after = page.read().next;
    }
}

fn lines(changes: &[FeedChange]) -> String {
    changes.iter().map(|change| clean(crate::output::json(change, false).trim_end()) + "\n").collect()
}

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("SERVICE").shrinks(12),
    TableColumn::new("STATUS"),
    TableColumn::new("READY"),
    TableColumn::new("CHANGES").right(),
    TableColumn::new("CREATED").optional(1),
];

fn list(feeds: &[FeedSummary], style: &Style) -> String {
    let row = |feed: &FeedSummary| -> Vec<TableCell> {
        vec![
            clean(&feed.service).into(),
            status(feed.status),
            format!("{}/{}", feed.ready_partitions, feed.partitions).into(),
            feed.changes.to_string().into(),
            feed.created_at.map(|at| style.time(at)).into(),
        ]
    };
    table::render_or("No feeds.", COLUMNS, feeds.iter().map(row), style)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feed_changes_print_one_per_line_without_control_characters() {
        let changes = "[{\"key\":\"a\u{9b}\",\"state\":{\"n\":[\n1.50]}},{\"key\":\"b\",\"removed\":true}]";
        let text = lines(&serde_json::from_str::<Vec<FeedChange>>(changes).unwrap());
        assert!(text.lines().count() == 2 && text.contains("1.50") && !text.contains('\u{9b}'), "{text}");
    }
}
