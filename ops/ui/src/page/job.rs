//! The progress page of a batch job.

use abide_api::Refused;
use axum::http::StatusCode;
use maud::{Markup, html};

use super::{Page, said};
use crate::api::Fault;
use crate::job::{Job, Jobs, State};
use crate::place::PageAddress;
use crate::text;

pub(super) fn page(jobs: &Jobs, number: u64) -> Result<Page, Fault> {
    let job = jobs.get(number).ok_or_else(|| {
        let message = "this node does not know the job: the node has restarted, or the job runs on another node";
        Fault { status: StatusCode::NOT_FOUND, refused: Refused { message: message.to_owned(), ..Refused::default() } }
    })?;
    let title = match job.state {
        State::Running => format!("{} in progress", job.order),
        State::Done => format!("{} done", job.order),
        State::Stopped(_) => format!("{} stopped", job.order),
    };
    Ok(Page::new(title.clone(), body(&job, &title)))
}

fn body(job: &Job, title: &str) -> Markup {
    let (refused, examples) = &job.refused;
    let passed = job.succeeded + refused;
    let all = job.wanted.max(passed);
    html! {
        h1 { (text::count(job.succeeded as u64, "invocation")) ": " (title) }
        progress max=(all.max(1)) value=(passed) { (passed) }
        p { (passed) " of " (all) ", for " code { (job.filter) } }
        @if let State::Stopped(fault) = &job.state { (said(fault)) }
        @if *refused > 0 {
            p { (text::count(*refused as u64, "invocation")) " refused the order:" }
            ul { @for failed in examples { li { (text::target(&failed.invocation_id, &failed.invocation_id)) ": " (failed.error) } } }
        }
        p { (text::link(&PageAddress::list(&job.filter), "Show current matches")) }
    }
}
