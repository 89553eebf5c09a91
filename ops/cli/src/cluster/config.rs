//! `abide cluster config`: settings that apply to all nodes.

use abide_api::{Setting, SettingBody, Settings};
use clap::Subcommand;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean};

#[derive(Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show all settings, or one.
    Get {
        /// The name of the setting.
        name: Option<String>,
    },
    /// Change a setting on all nodes immediately.
    Set {
        /// The name of the setting.
        name: String,
        /// The new value.
        value: String,
    },
    /// Reset a setting to its default.
    Unset {
        /// The name of the setting.
        name: String,
    },
}

pub(super) fn run(context: &CliContext, command: ConfigCommand) -> Result<(), CliError> {
    let path = |name: &str| Path::of(["cluster", "settings", name]);
    match command {
        ConfigCommand::Get { name: None } => {
            let all = context.admin.get::<Settings>(&Path::of(["cluster", "settings"]))?;
            context.output.result(&all, |style| list(&all.settings, style))
        }
        ConfigCommand::Get { name: Some(name) } => {
            let setting = context.admin.get::<Setting>(&path(&name))?;
            context.output.result(&setting, |style| list(std::slice::from_ref(&setting), style))
        }
        ConfigCommand::Set { name, value } => {
            let setting =
                context.admin.request_with(&Method::PUT, &path(&name), &SettingBody { value: value.into() })?;
            context.output.result(&setting, |_| holds(&setting))
        }
        ConfigCommand::Unset { name } => {
            let setting = context.admin.request(&Method::DELETE, &path(&name))?;
            context.output.result(&setting, |_| holds(&setting))
        }
    }
}

fn holds(setting: &Setting) -> String {
    clean(&match &setting.value {
        Some(value) => format!("{} is {value} on all nodes", setting.name),
        None => format!("{} follows the configuration of each node", setting.name),
    }) + "\n"
}

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("SETTING"),
    TableColumn::new("VALUE"),
    TableColumn::new("DEFAULT").optional(2),
    TableColumn::new("VALUES").optional(3).shrinks(16),
    TableColumn::new("DESCRIPTION").optional(1).shrinks(20),
];

fn list(settings: &[Setting], style: &Style) -> String {
    let row = |setting: &Setting| -> Vec<TableCell> {
        let value = setting.value.as_deref().unwrap_or("set per node");
        let tone = if setting.set { Tone::Strong } else { Tone::Faint };
        vec![
            clean(&setting.name).into(),
            TableCell::toned(clean(value), tone),
            setting.default.as_deref().map(clean).into(),
            clean(&setting.expected).into(),
            clean(&setting.what).into(),
        ]
    };
    table::render(COLUMNS, settings.iter().map(row), style)
}
