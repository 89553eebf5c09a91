//! The orders of `folders/*-timers.tar.gz`, with the stored names and arguments of `bench-soak`.

use std::process::ExitCode;

use abide::prelude::*;

/// Longer than any test, so only the archive's timers fire.
const CLOSE_AFTER: Duration = Duration::from_secs(86_400);

#[object(name = "Order", index(by_stage(stage, version), counted, public))]
struct ClosingOrder {
    stage: String,
    version: u64,
    lines: Vec<String>,
}

#[handlers]
impl ClosingOrder {
    fn fill(&mut self, _cx: &mut Turn, (seed, lines): (u64, usize)) {
        self.lines = vec![seed.to_string(); lines];
    }

    fn change(&mut self, cx: &mut Turn, _seed: u64) {
        self.stage = "open".into();
        self.version += 1;
        cx.object::<Self>(cx.key()).close().set_timer("close", CLOSE_AFTER);
    }

    fn close(&mut self, _cx: &mut Turn) {
        self.stage = "closed".into();
    }
}

pub(crate) fn serve() -> ExitCode {
    abide::Server::builder().bind::<ClosingOrder>().serve()
}
