//! Replays recorded flows against changed code.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use abide_api::Recording;
use abide_inspect::lacks_cause;
use abide_model::id::Millis;
use abide_sdk::Registry;

use crate::engine::replay;

/// Recorded flows that the new code cannot continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stranded(
    /// One line per flow: its id, its handler and the mismatch.
    pub Vec<String>,
);

impl fmt::Display for Stranded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of the recorded flows cannot continue with this code:", self.0.len())?;
        self.0.iter().try_for_each(|flow| write!(f, "\n- {flow}"))
    }
}

impl std::error::Error for Stranded {}

/// Replays journals from a running cluster on the code in `registry`. No step runs and no message is sent. Returns the
/// number of flows. `ServerBuilder::into_registry` returns the code that a program serves.
///
/// `recordings` is the output of `abide invocations record`, with one JSON document per line:
///
/// ```text
/// abide invocations record > tests/flows.jsonl
/// ```
///
/// ```no_run
/// # extern crate abide_sdk as abide_core;
/// # mod abide { pub use abide_core::*; pub mod testing { pub use abide_engine::testing::*; } }
/// # fn registry() -> abide::Registry { abide::Registry::builder().build() }
/// // Before a release:
/// # fn flows_under_way_go_on() {
/// let recorded = std::fs::read_to_string("tests/flows.jsonl").unwrap();
/// abide::testing::rehearse(&registry(), &recorded).unwrap();
/// # }
/// ```
///
/// # Errors
/// Returns [`Stranded`] with every flow that fails to replay and every malformed line.
pub fn rehearse(registry: &Registry, recordings: &str) -> Result<usize, Stranded> {
    let lines = recordings.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let mut count = 0;
    let mut stranded = Vec::new();
    for (place, line) in lines {
        count += 1;
        match serde_json::from_str::<Recording>(line) {
            Ok(recording) => {
                if let Err(reason) = one(registry, &recording) {
                    let Recording { id, service, handler, .. } = &recording;
                    stranded.push(format!("{id} {service}/{handler}: {reason}"));
                }
            }
            Err(error) => stranded.push(format!("line {} is not a recording: {error}", place + 1)),
        }
    }
    if stranded.is_empty() { Ok(count) } else { Err(Stranded(stranded)) }
}

fn one(registry: &Registry, recording: &Recording) -> Result<(), String> {
    let code = replay::code(registry, recording)?;
    let run = || {
        let report = replay::attempt(&code, recording, Millis(0))?.rehearse_report();
        let Err(failure) = report.result else { return Ok(()) };
        if report.has_wrong_numbers {
            return Err(replay::WITHHELD_NUMBERS.to_owned());
        }
        let lacks_causes = recording.journal.iter().any(|entry| lacks_cause(entry.code, &entry.payload.0));
        Err(if lacks_causes { replay::WITHHELD_CAUSES.to_owned() } else { failure.message })
    };
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err("the code panicked".to_owned()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use abide::prelude::*;
    use abide_model::protocol::Code;

    use super::*;
    use crate::headless::Headless;

    /// Two builds of one service.
    mod old {
        use super::*;

        #[service]
        pub(super) struct Trip;

        #[handlers]
        impl Trip {
            async fn book(&self, cx: &mut Flow, to: String) -> Result<String, Terminal> {
                let flight = cx.run("flight", || async move { Ok(format!("flight to {to}")) }).await?;
                cx.signal::<()>("go").await?;
                Ok(flight)
            }
        }
    }

    mod new {
        use super::*;

        #[service]
        pub(super) struct Trip;

        #[handlers]
        impl Trip {
            async fn book(&self, cx: &mut Flow, to: String) -> Result<String, Terminal> {
                cx.run("hotel", || async move { Ok(format!("hotel in {to}")) }).await
            }
        }
    }

    #[test]
    fn rehearsal_with_changed_code_reports_mismatch() {
        let old = Registry::builder().bind::<old::Trip>().build();
        let new = Registry::builder().bind::<new::Trip>().build();
        let engine = Headless::with(old.clone());
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let line = runtime.block_on(async {
            let service = "Trip".to_owned();
            let handler = "book".to_owned();
            let input = "\"Rome\"".into();
            let request = crate::request::InvokeRequest { service, handler, input, ..Default::default() };
            let id = engine.engine.send(request).await.unwrap().invocation;
            loop {
                let recording = engine.engine.inspection().recording(id).await.unwrap();
                let recording =
                    recording.filter(|flow| flow.journal.iter().any(|it| it.code == u32::from(Code::RUN_DONE.0)));
                match recording {
                    Some(recording) => break serde_json::to_string(&recording).unwrap(),
                    None => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        });
        engine.stop().unwrap();
        assert_eq!(rehearse(&old, &format!("{line}\n\n{line}\n")), Ok(2));
        let Stranded(found) = rehearse(&new, &format!("{line}\nnothing")).unwrap_err();
        assert!(found[0].contains("Trip/book: journal mismatch") && found[0].contains("`flight`"), "{found:?}");
        assert!(found[1].starts_with("line 2 is not a recording"), "{found:?}");
    }
}
