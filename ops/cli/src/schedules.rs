//! `abide schedules`: creates, inspects and changes schedules.

mod describe;
mod list;

use abide_api::{Invoked, ScheduleBody, ScheduleDetails};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;
use serde_json::value::to_raw_value;
use ureq::http::Method;

use crate::api::{ParsedResponse, Path};
use crate::context::CliContext;
use crate::editor::{JsonObject, difference, edit};
use crate::error::CliError;
use crate::paging::PageArgs;
use crate::target::{self, HandlerTarget};
use crate::text::clean;

#[derive(Subcommand)]
pub(crate) enum SchedulesCommand {
    /// List schedules.
    List {
        #[command(flatten)]
        page: PageArgs,
    },
    /// Show a schedule with its upcoming runs.
    Describe {
        /// The name of the schedule.
        name: String,
    },
    /// Create a schedule: `create nightly Report/make --cron '0 3 * * *' --zone Europe/Berlin`.
    Create {
        /// The name of the schedule.
        name: String,
        /// The handler to invoke: SERVICE/HANDLER or OBJECT/KEY/HANDLER.
        #[arg(value_parser = target::parse)]
        target: HandlerTarget,
        #[command(flatten)]
        rule: TimingArgs,
        #[command(flatten)]
        options: RunArgs,
        /// Create it paused.
        #[arg(long)]
        paused: bool,
        /// Replace an existing schedule with this name.
        #[arg(long)]
        replace: bool,
    },
    /// Change a schedule. Opens an editor if no option is given.
    Edit {
        /// The name of the schedule.
        name: String,
        /// The new handler to invoke.
        #[arg(long, value_parser = target::parse)]
        target: Option<HandlerTarget>,
        #[command(flatten)]
        rule: TimingArgs,
        #[command(flatten)]
        options: RunArgs,
        /// Fail if the schedule no longer has this version, which `describe` shows.
        #[arg(long, value_name = "VERSION")]
        if_version: Option<String>,
    },
    /// Pause a schedule until it is resumed.
    Pause {
        /// The name of the schedule.
        name: String,
    },
    /// Resume a paused schedule.
    Resume {
        /// The name of the schedule.
        name: String,
    },
    /// Run a schedule once, now.
    Trigger {
        /// The name of the schedule.
        name: String,
    },
    /// Delete a schedule. Active runs continue.
    Delete {
        /// The name of the schedule.
        name: String,
    },
}

/// The timing of a schedule.
#[derive(Args, Default, PartialEq)]
pub(crate) struct TimingArgs {
    /// Run on a cron expression, such as '0 9 * * 1-5'.
    #[arg(long, value_name = "EXPRESSION", group = "rule")]
    cron: Option<String>,
    /// Run at this interval, such as 90s.
    #[arg(long, value_name = "TIME", group = "rule")]
    every: Option<String>,
    /// Run once at this time, such as 2026-12-24T18:00:00Z.
    #[arg(long, value_name = "TIME", group = "rule")]
    at: Option<String>,
    /// Time zone of --cron, such as Europe/Berlin. The default is UTC.
    #[arg(long, value_name = "ZONE", conflicts_with_all = ["every", "at"])]
    zone: Option<String>,
    /// Start of --every. A new schedule starts now; `edit` keeps the start.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["cron", "at"])]
    from: Option<String>,
}

/// The request and the policies of a schedule.
#[derive(Args, Default, PartialEq)]
pub(crate) struct RunArgs {
    /// Argument of the handler, as JSON.
    #[arg(long, value_name = "JSON", allow_hyphen_values = true)]
    input: Option<String>,
    /// A header for the handler. May be repeated.
    #[arg(long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
    /// The policy for missed runs.
    #[arg(long, value_enum)]
    catch_up: Option<CatchUpArg>,
    /// The policy for a run that is due while an earlier run is active.
    #[arg(long, value_enum)]
    overlap: Option<OverlapArg>,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum CatchUpArg {
    /// Skip the missed runs.
    Skip,
    /// Run once for all missed runs.
    One,
    /// Run once for each missed run.
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum OverlapArg {
    /// Allow concurrent runs.
    Allow,
    /// Skip the new run.
    Skip,
    /// Cancel the earlier run.
    CancelOther,
}

impl From<CatchUpArg> for abide_api::CatchUp {
    fn from(chosen: CatchUpArg) -> Self {
        match chosen {
            CatchUpArg::Skip => Self::Skip,
            CatchUpArg::One => Self::One,
            CatchUpArg::All => Self::All,
        }
    }
}

impl From<OverlapArg> for abide_api::Overlap {
    fn from(chosen: OverlapArg) -> Self {
        match chosen {
            OverlapArg::Allow => Self::Allow,
            OverlapArg::Skip => Self::Skip,
            OverlapArg::CancelOther => Self::CancelOther,
        }
    }
}

pub(crate) fn run(context: &CliContext, command: SchedulesCommand) -> Result<(), CliError> {
    match command {
        SchedulesCommand::List { page } => {
            context.show(&page.of(Path::of(["schedules"])), page.watch.watch, list::render)
        }
        SchedulesCommand::Describe { name } => show(context, &context.admin.get(&path(&name))?),
        SchedulesCommand::Create { name, target, rule, options, paused, replace } => {
            if rule.cron.is_none() && rule.every.is_none() && rule.at.is_none() {
                return Err(CliError::Usage("a schedule needs one of --cron, --every and --at".to_owned()));
            }
            let body = ScheduleBody { paused: paused.then_some(true), ..body(Some(target), rule, options)? };
            let path = path(&name).with("create_only", (!replace).then_some("true"));
            show(context, &context.admin.request_with(&Method::PUT, &path, &body)?)
        }
        SchedulesCommand::Edit { name, target: None, rule, options, if_version }
            if rule == TimingArgs::default() && options == RunArgs::default() =>
        {
            edit_in_editor(context, &name, if_version)
        }
        SchedulesCommand::Edit { name, target, rule, options, if_version } => {
            change(context, &name, &ScheduleBody { version: if_version, ..body(target, rule, options)? })
        }
        SchedulesCommand::Pause { name } => order(context, &name, "pause", "paused"),
        SchedulesCommand::Resume { name } => order(context, &name, "resume", "resumed"),
        SchedulesCommand::Trigger { name } => {
            let path = Path::of(["schedules", &name, "trigger"]);
            let answer = context.admin.request::<Invoked>(&Method::PATCH, &path)?;
            context.output.result(&answer, |_| format!("{name} runs now as {}\n", clean(&answer.invocation_id)))
        }
        SchedulesCommand::Delete { name } => {
            context.output.confirm(&format!("Delete the schedule {name}?"))?;
            context.admin.send(&Method::DELETE, &path(&name))?.success()?;
            context.output.result(&json!({ "deleted": name }), |_| format!("{name} deleted\n"))
        }
    }
}

fn path(name: &str) -> Path {
    Path::of(["schedules", name])
}

fn show(context: &CliContext, schedule: &ParsedResponse<ScheduleDetails>) -> Result<(), CliError> {
    context.output.result(schedule, |style| describe::render(schedule, style))
}

fn order(context: &CliContext, name: &str, verb: &str, done: &str) -> Result<(), CliError> {
    let schedule = context.admin.request::<ScheduleDetails>(&Method::PATCH, &Path::of(["schedules", name, verb]))?;
    context.output.result(&schedule, |_| format!("{name} {done}\n"))
}

fn change(context: &CliContext, name: &str, body: &ScheduleBody) -> Result<(), CliError> {
    show(context, &context.admin.request_with(&Method::PATCH, &path(name), body)?)
}

/// Builds the request body from the options.
fn body(target: Option<HandlerTarget>, rule: TimingArgs, options: RunArgs) -> Result<ScheduleBody, CliError> {
    let input = options.input.map(|input| {
        serde_json::from_str(&input)
            .map_err(|error| CliError::Usage(format!("--input is not JSON: {error}; strings need quotes: '\"text\"'")))
    });
    let headers = options.headers.iter().map(|header| {
        let (name, value) = header
            .split_once('=')
            .ok_or_else(|| CliError::Usage(format!("--header `{header}`: expected NAME=VALUE")))?;
        Ok((name.to_owned(), value.to_owned()))
    });
    let body = ScheduleBody {
        cron: rule.cron,
        zone: rule.zone,
        every: rule.every,
        from: rule.from,
        at: rule.at,
        input: input.transpose()?,
        headers: if options.headers.is_empty() { None } else { Some(headers.collect::<Result<_, CliError>>()?) },
        catch_up: options.catch_up.map(Into::into),
        overlap: options.overlap.map(Into::into),
        ..ScheduleBody::default()
    };
    Ok(match target {
        Some(HandlerTarget { service, key, handler }) => {
            ScheduleBody { service: Some(service), key: Some(key), handler: Some(handler), ..body }
        }
        None => body,
    })
}

fn edit_in_editor(context: &CliContext, name: &str, if_version: Option<String>) -> Result<(), CliError> {
    let schedule = context.admin.get::<ScheduleDetails>(&path(name))?;
    // The node would refuse the change, but only after the user has typed it.
    if schedule.schedule.declared {
        let text =
            format!("schedule `{name}` is declared in the program's code: change it there and deploy, or pause it");
        return Err(CliError::Usage(text));
    }
    let before = editable(&schedule);
    let edited = edit("schedule", &before)?;
    let (set, gone) = difference(&before, &edited.document);
    if set.is_empty() && gone.is_empty() {
        return context.output.result(&schedule, |_| format!("{name} is unchanged\n"));
    }
    let version = Some(if_version.unwrap_or_else(|| schedule.version.clone()));
    let sent =
        changed(&before, &edited.document).and_then(|body| change(context, name, &ScheduleBody { version, ..body }));
    sent.inspect_err(|_| context.output.note(&edited.keep()))
}

/// Returns the editable fields of a schedule with their current values.
fn editable(schedule: &ScheduleDetails) -> JsonObject {
    let ScheduleDetails { schedule, input, headers, .. } = schedule;
    let body = ScheduleBody {
        cron: schedule.cron.clone(),
        zone: schedule.zone.clone(),
        every: schedule.every.clone(),
        from: schedule.from.map(|from| from.to_string()),
        at: schedule.at.map(|at| at.to_string()),
        service: Some(schedule.service.clone()),
        handler: Some(schedule.handler.clone()),
        key: schedule.key.clone().map(Some),
        input: Some(input.clone()),
        headers: Some(headers.clone()),
        catch_up: schedule.catch_up,
        overlap: schedule.overlap,
        paused: None,
        version: None,
    };
    serde_json::to_string(&body).and_then(|text| serde_json::from_str(&text)).expect("the body is a JSON object")
}

/// Builds the request body from the differences between two documents.
fn changed(before: &JsonObject, after: &JsonObject) -> Result<ScheduleBody, CliError> {
    let (mut set, gone) = difference(before, after);
    for name in gone {
        match name.as_str() {
            "key" | "input" => drop(set.insert(name, Box::default())),
            "headers" => drop(set.insert(name, to_raw_value(&json!({})).expect("values serialize"))),
            // A new timing rule replaces the old one with all its fields.
            "cron" | "zone" | "every" | "from" | "at" => {}
            _ => return Err(CliError::Usage(format!("`{name}` cannot be removed from a schedule"))),
        }
    }
    serde_json::to_string(&set)
        .and_then(|text| serde_json::from_str(&text))
        .map_err(|error| CliError::Usage(format!("invalid schedule change: {error}")))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn edited_document_becomes_a_patch() {
        let object = |value: Value| serde_json::from_value::<JsonObject>(value).unwrap();
        let before =
            object(json!({"cron": "* * * * *", "zone": "UTC", "service": "A", "key": "k", "headers": {"a": "b"}}));
        let change = |after: Value| changed(&before, &object(after)).map(|body| serde_json::to_value(body).unwrap());
        assert_eq!(
            change(json!({"every": "5m", "service": "A"})).unwrap(),
            json!({"every": "5m", "key": null, "headers": {}})
        );
        assert!(change(json!({"cron": "x", "key": "k"})).unwrap_err().to_string().contains("`service`"));
        let mut more = before.clone();
        more.insert("colour".into(), Box::default());
        assert!(changed(&before, &more).unwrap_err().to_string().contains("`colour`"));
    }

    #[test]
    fn editor_shows_only_editable_fields() {
        let schedule = abide_api::Schedule {
            cron: Some("* * * * *".into()),
            catch_up: Some(abide_api::CatchUp::One),
            overlap: Some(abide_api::Overlap::Skip),
            ..abide_api::Schedule::default()
        };
        let before = editable(&ScheduleDetails { schedule, ..ScheduleDetails::default() });
        let names = ["catch_up", "cron", "handler", "headers", "input", "overlap", "service"];
        assert_eq!(before.keys().collect::<Vec<_>>(), names);
    }
}
