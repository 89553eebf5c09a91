//! The progress page of a batch job.

use abide_api::Refused;
use axum::http::StatusCode;
use maud::{Markup, html};

use super::{PageContent, error_line};
use crate::address::PageAddress;
use crate::api::ApiError;
use crate::job::{BatchJob, JobState, Jobs};
use crate::text;

pub(super) fn page(jobs: &Jobs, number: u64) -> Result<PageContent, ApiError> {
    let job = jobs.get(number).ok_or_else(|| {
        let message = "this node does not know the job: the node has restarted, or the job runs on another node";
        ApiError {
            status: StatusCode::NOT_FOUND,
            refused: Refused { message: message.to_owned(), ..Refused::default() },
        }
    })?;
    let title = match job.state {
        JobState::Running => format!("{} in progress", job.order),
        JobState::Done => format!("{} done", job.order),
        JobState::Stopped(_) => format!("{} stopped", job.order),
    };
    Ok(PageContent::new(title.clone(), body(&job, &title)))
}

fn body(job: &BatchJob, title: &str) -> Markup {
    let (refused, examples) = &job.refused;
    let passed = job.succeeded + refused;
    let all = job.wanted.max(passed);
    html! {
        h1 { (text::count(job.succeeded as u64, "invocation")) ": " (title) }
        progress max=(all.max(1)) value=(passed) { (passed) }
        p { (passed) " of " (all) ", for " code { (job.filter) } }
        @if let JobState::Stopped(fault) = &job.state { (error_line(fault)) }
        @if *refused > 0 {
            p { (text::count(*refused as u64, "invocation")) " refused the order:" }
            ul { @for failed in examples { li { (text::target(&failed.invocation_id, &failed.invocation_id)) ": " (failed.error) } } }
        }
        p { (text::link(&PageAddress::list(&job.filter), "Show current matches")) }
    }
}
