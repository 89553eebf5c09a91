//! `abide projections`: lists and resets projections.

use std::time::Duration;

use abide_api::{ProjectionList, ProjectionStatus, ProjectionSummary, span};
use clap::Subcommand;
use serde_json::json;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::paging::WatchArgs;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean};

#[derive(Subcommand)]
pub(crate) enum ProjectionsCommand {
    /// List the projections, with their lag and last error.
    #[command(visible_alias = "ls")]
    List(WatchArgs),
    /// Copy all objects again, and remove the rows of objects that this cluster lacks. Use it after a restore.
    Reset {
        /// The object type or workflow.
        service: String,
    },
}

pub(crate) fn run(context: &CliContext, command: ProjectionsCommand) -> Result<(), CliError> {
    let CliContext { admin, output, .. } = context;
    match command {
        ProjectionsCommand::List(WatchArgs { watch }) => {
            context.show(&Path::of(["projections"]), watch, |all: &ProjectionList, style| list(&all.projections, style))
        }
        ProjectionsCommand::Reset { service } => {
            let name = clean(&service);
            let listed = admin
                .get::<ProjectionList>(&Path::of(["projections"]))
                .map(|all| all.read().projections)
                .unwrap_or_default();
            let sink = listed.iter().find(|it| it.service == service).map(|it| format!(" in {}", clean(&it.sink)));
            let cluster_id =
                admin.get::<abide_api::Cluster>(&Path::of(["cluster"])).ok().and_then(|it| it.read().cluster_id);
            let source = match cluster_id.as_deref().is_some_and(abide_model::hold::is_copy_id) {
                true => "this copy for tests",
                false => "this cluster",
            };
            let sink = sink.unwrap_or_default();
            output.confirm(&format!("Replace the projected rows of {name}{sink} with the objects of {source}?"))?;
            admin.send(&Method::POST, &Path::of(["projections", &service, "reset"]))?.success()?;
            output.result(&json!({ "service": service }), |_| format!("Copying {name} again\n"))
        }
    }
}

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("SERVICE").shrinks(12),
    TableColumn::new("DESTINATION").shrinks(20),
    TableColumn::new("STATUS"),
    TableColumn::new("LAG").right(),
    TableColumn::new("CURRENT").optional(2),
    TableColumn::new("COPIED").optional(1).right(),
];

fn list(projections: &[ProjectionSummary], style: &Style) -> String {
    let mut text = table::render_or("No projections.", COLUMNS, projections.iter().map(row), style);
    // A column would cut the errors.
    text.extend(projections.iter().filter_map(|projection| {
        let at = style.time(projection.last_error_at?);
        let error = clean(projection.last_error.as_ref()?);
        Some(format!("\nLast error of {} ({at}): {error}\n", clean(&projection.service)))
    }));
    text
}

fn row(projection: &ProjectionSummary) -> Vec<TableCell> {
    let tone = match projection.status {
        ProjectionStatus::Current => Tone::Good,
        ProjectionStatus::Copying => Tone::Calm,
        ProjectionStatus::Unattended => Tone::Warning,
        ProjectionStatus::Failing | ProjectionStatus::Stopped => Tone::Bad,
        ProjectionStatus::Unknown => Tone::Faint,
    };
    let has_lag = projection.status != ProjectionStatus::Unattended;
    vec![
        clean(&projection.service).into(),
        clean(&projection.sink).into(),
        TableCell::toned(projection.status.to_string(), tone),
        has_lag.then(|| span(Duration::from_millis(projection.lag_ms))).into(),
        format!("{}/{}", projection.current_partitions, projection.partitions).into(),
        projection.copied.to_string().into(),
    ]
}

#[cfg(test)]
mod tests {
    use abide_api::Time;

    use super::*;

    #[test]
    fn projection_list_shows_lag_and_the_whole_error_without_control_characters() {
        let style = Style { width: Some(60), colors: false, absolute: false, now: std::time::UNIX_EPOCH };
        let error = "x".repeat(100);
        let projection = ProjectionSummary {
            status: ProjectionStatus::Failing,
            lag_ms: 120_000,
            last_error: Some(format!("\u{1b}{error}")),
            last_error_at: Some(Time::default()),
            ..ProjectionSummary::default()
        };
        let text = list(&[projection], &style);
        for part in ["failing", "2m", &error] {
            assert!(text.contains(part) && !text.contains('\u{1b}'), "{text}");
        }
    }
}
