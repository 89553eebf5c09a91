//! `abide pause`, `abide resume` and `abide holds`.

use abide_api::{BlockedCall, Hold, Holds, PauseBody, ResumeBody, Resumed};
use abide_model::hold::HoldScope;
use clap::Args;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::{CliError, Exit};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean};

const HOLD_COLUMNS: &[TableColumn] = &[
    TableColumn::new("HELD"),
    TableColumn::new("CAUSE"),
    TableColumn::new("SINCE"),
    TableColumn::new("NODE").optional(1),
    TableColumn::new("CULPRIT").optional(2),
    TableColumn::new("REASON").shrinks(20),
];
const CALL_COLUMNS: &[TableColumn] = &[
    TableColumn::new("BLOCKS A THREAD").shrinks(20),
    TableColumn::new("PHASE").shrinks(10),
    TableColumn::new("SINCE"),
    TableColumn::new("NODE"),
    TableColumn::new("INVOCATION").optional(1),
];

#[derive(Args)]
pub(crate) struct PauseArgs {
    /// `Service`, `Service/handler`, `Service/key/handler`, `Service/key/*` or `*`.
    #[arg(value_parser = scope)]
    scope: HoldScope,
    /// A text for callers and other operators, of up to 512 bytes.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

#[derive(Args)]
pub(crate) struct ResumeArgs {
    /// `Service`, `Service/handler`, `Service/key/handler`, `Service/key/*` or `*`.
    #[arg(value_parser = scope)]
    scope: HoldScope,
    /// End only the hold of this invocation.
    #[arg(long, value_name = "ID")]
    invocation: Option<String>,
}

fn scope(text: &str) -> Result<HoldScope, &'static str> {
    HoldScope::parse(text).ok_or("write `Service`, `Service/handler`, `Service/key/handler`, `Service/key/*` or `*`")
}

pub(crate) fn pause(context: &CliContext, args: PauseArgs) -> Result<(), CliError> {
    let ResumeBody { service, handler, key, .. } = (&args.scope).into();
    let body = PauseBody { service, handler, key, reason: args.reason };
    let hold = context.admin.request_with::<Hold>(&Method::POST, &Path::of(["holds", "pause"]), &body)?;
    context.output.result(&hold, |_| format!("Paused {}.\n", clean(&hold.subject())))?;
    context.output.note(&format!("Calls get 503 and stored work waits, until: {}", clean(&hold.resume_command())));
    Ok(())
}

/// Fails if a wider hold leaves the order without any effect.
pub(crate) fn resume(context: &CliContext, args: ResumeArgs) -> Result<(), CliError> {
    let body = ResumeBody { invocation: args.invocation, ..(&args.scope).into() };
    let resumed = context.admin.request_with::<Resumed>(&Method::POST, &Path::of(["holds", "resume"]), &body)?;
    context.output.result(&resumed, |_| outcome(&resumed))?;
    if resumed.ended.is_empty() && !resumed.remaining.is_empty() {
        return Err(CliError::Shown { message: "a wider hold covers this scope".to_owned(), exit: Exit::Conflict });
    }
    Ok(())
}

fn outcome(Resumed { ended, remaining }: &Resumed) -> String {
    let ended = ended.iter().map(|hold| format!("Resumed {}, which was {}", hold.subject(), hold.condition()));
    let remaining = remaining.iter().map(|hold| {
        format!("{} is still {}; to end that: {}", hold.subject(), hold.condition(), hold.resume_command())
    });
    let text: String = ended.chain(remaining).map(|line| clean(&line) + "\n").collect();
    if text.is_empty() { "Nothing was held.\n".to_owned() } else { text }
}

pub(crate) fn list(context: &CliContext) -> Result<(), CliError> {
    let all = context.admin.get::<Holds>(&Path::of(["holds"]))?;
    context.output.result(&all, |style| {
        let holds = all.holds.iter().map(|hold| hold_row(hold, style));
        let calls: Vec<_> = all.blocked.iter().map(|call| call_row(call, style)).collect();
        let text = table::render_or("No holds.", HOLD_COLUMNS, holds, style);
        if calls.is_empty() { text } else { format!("{text}\n{}", table::render(CALL_COLUMNS, calls, style)) }
    })
}

fn hold_row(hold: &Hold, style: &Style) -> Vec<TableCell> {
    let tone = if hold.cause.is_intended() { Tone::Warning } else { Tone::Bad };
    vec![
        clean(&hold.subject()).into(),
        TableCell::toned(hold.cause.word(), tone),
        style.time(hold.since).into(),
        hold.node.as_deref().map(clean).into(),
        hold.culprit.as_deref().map(clean).into(),
        clean(&hold.reason).into(),
    ]
}

fn call_row(call: &BlockedCall, style: &Style) -> Vec<TableCell> {
    let phase = call.step.as_ref().map_or(call.phase.clone(), |step| format!("step `{step}`"));
    vec![
        clean(&call.scope).into(),
        clean(&phase).into(),
        style.time(call.since).into(),
        clean(&call.node).into(),
        call.invocation.as_deref().map(clean).into(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcome_with_control_characters_has_one_line_for_each_hold() {
        let hold = Hold { scope: "S/a\n\x1b[2J/*".into(), reason: "\x07\n".into(), ..Hold::default() };
        let text = outcome(&Resumed { ended: vec![hold.clone()], remaining: vec![hold] });
        assert_eq!(text.matches(char::is_control).collect::<String>(), "\n\n");
    }
}
