//! The parts of a transaction, `abide invocations resolve`, and the warnings of a restore about transactions.

use abide_api::{PartSummary, PreparedDecision, TransactionSummary};
use abide_restore::{RestoredTurn, TransactionRisks};
use serde_json::{Value, json};
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean, shorten};

/// Characters that are shown of a part's input.
const INPUT_CHARS_MAX: usize = 200;
/// Prepared turns that the text of a restore's report names.
const TURNS_SHOWN_MAX: usize = 50;

const PARTS: &[TableColumn] = &[
    TableColumn::new("PART").right(),
    TableColumn::new("TARGET").shrinks(20),
    TableColumn::new("ID").optional(1),
    TableColumn::new("INPUT").shrinks(16),
];

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct DecisionArgs {
    /// Apply the turn and the earlier parts. Choose this if the later parts are applied.
    #[arg(long)]
    commit: bool,
    /// Discard the turn and the earlier parts. Choose this if the later parts are not applied.
    #[arg(long)]
    abort: bool,
}

pub(crate) fn resolve(context: &CliContext, id: &str, args: &DecisionArgs) -> Result<(), CliError> {
    let decision = if args.commit { PreparedDecision::Commit } else { PreparedDecision::Abort };
    let name = clean(id);
    context.output.confirm(&format!("A wrong decision leaves half a transaction. Really {decision} {name}?"))?;
    let path = Path::of(["invocations", id, "resolve"]).with("decision", Some(decision));
    context.admin.send(&Method::POST, &path)?.success()?;
    let document = json!({ "invocation_id": id, "decision": decision.word() });
    context.output.result(&document, |_| format!("{name} resolved: {decision}\n"))
}

/// Renders the section of an invocation or a dead letter that lists its parts.
pub(crate) fn parts(transaction: &TransactionSummary, style: &Style) -> String {
    let row = |part: &PartSummary| -> Vec<TableCell> {
        let input = part.input.as_ref().and_then(|input| input.value.as_deref());
        vec![
            part.position.to_string().into(),
            clean(&part.target).into(),
            clean(&part.invocation_id).into(),
            input.map(|input| shorten(&clean(input), INPUT_CHARS_MAX)).into(),
        ]
    };
    let is_whole = transaction.parts.first().is_some_and(|part| part.invocation_id == transaction.id);
    let extent = if is_whole { "parts" } else { "remaining parts" };
    let title = format!("{extent} of transaction {}, in running order", clean(&transaction.id));
    let rows = transaction.parts.iter().map(row);
    format!("\n{}\n{}", style.paint(Tone::Strong, &title), table::render(PARTS, rows, style))
}

pub(crate) fn risks_document(risks: &TransactionRisks) -> Value {
    let turn = |turn: &RestoredTurn| json!({ "invocation_id": turn.id.to_string(), "target": turn.target });
    json!({ "prepared": risks.prepared.iter().map(turn).collect::<Vec<_>>(), "unique_fields": risks.unique_fields })
}

pub(crate) fn risk_warnings(risks: &TransactionRisks) -> Vec<String> {
    let mut lines = vec!["Transactions across these partitions may be half applied.".to_owned()];
    if !risks.prepared.is_empty() {
        lines.push("These turns are prepared. `abide status` will name those that need `abide inv resolve`:".into());
    }
    let shown = risks.prepared.iter().take(TURNS_SHOWN_MAX);
    lines.extend(shown.map(|turn| format!("  {} {}", turn.id, clean(&turn.target))));
    if risks.prepared.len() > TURNS_SHOWN_MAX {
        lines.push(format!("  … and {} more", risks.prepared.len() - TURNS_SHOWN_MAX));
    }
    lines.extend(risks.unique_fields.iter().map(|field| {
        format!(
            "The unique field {} is recorded again. New values wait for that, but are not fully checked if the \
             snapshots are from an earlier release.",
            clean(field)
        )
    }));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_with_control_characters_are_escaped() {
        let style = Style { width: None, colors: false, absolute: false, now: std::time::UNIX_EPOCH };
        let part = json!({ "position": 3, "target": "A/\n/h", "invocation_id": "inv_1b", "input": { "value": "1\n" } });
        let text = parts(&serde_json::from_value(json!({ "id": "inv_1a", "parts": [part] })).unwrap(), &style);
        assert!(text.contains("remaining parts of transaction inv_1a"), "{text}");
        assert!(text.contains(r"3  A/\n/h  inv_1b  1\n"), "{text}");
    }
}
