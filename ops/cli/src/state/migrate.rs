//! `abide state migrate`: rewrites all stored objects of a type, page by page.

use std::time::{Duration, Instant};

use abide_api::Migrated;
use serde::Serialize;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::text::{clean, count};

/// The number of objects per request.
const PAGE_OBJECTS: u32 = 200;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default, Serialize)]
struct MigrationTotals {
    migrated: u64,
    current: u64,
    skipped: usize,
}

impl MigrationTotals {
    fn text(&self) -> String {
        format!("{} migrated, {} up to date, {} skipped", count(self.migrated, "object"), self.current, self.skipped)
    }
}

pub(super) fn run(context: &CliContext, service: &str) -> Result<(), CliError> {
    context.output.confirm(&format!("Rewrite all stored objects of {} with the running code?", clean(service)))?;
    let mut totals = MigrationTotals::default();
    let mut after = None::<String>;
    let mut reported = Instant::now();
    loop {
        let path = Path::of(["services", service, "migrate"]).with("limit", Some(PAGE_OBJECTS)).with("after", after);
        let page = context.admin.request::<Migrated>(&Method::POST, &path)?.read();
        totals.migrated += page.migrated;
        totals.current += page.current;
        totals.skipped += page.skipped.len();
        for skipped in &page.skipped {
            let text = || format!("skipped {}: {}\n", clean(&skipped.key), clean(&skipped.reason));
            context.output.item(skipped, text)?;
        }
        after = page.next;
        if after.is_none() {
            break;
        }
        if reported.elapsed() >= PROGRESS_INTERVAL {
            context.output.note(&totals.text());
            reported = Instant::now();
        }
    }
    context.output.item(&totals, || format!("{}\n", totals.text()))?;
    match totals.skipped {
        0 => Ok(()),
        failed => {
            let done = usize::try_from(totals.migrated + totals.current).unwrap_or(usize::MAX);
            Err(CliError::Partly { failed, total: done.saturating_add(failed) })
        }
    }
}
