//! The application: every handler notes for whom it did something, so that what is done twice or never is seen.

use std::collections::BTreeMap;
use std::time::Duration;

use abide::prelude::*;

/// A request, and numbers that make it as large as its client wants.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct Asked {
    pub(super) request: u64,
    /// Whom the work is for: the key that notes it.
    pub(super) to: String,
    #[serde(default)]
    pub(super) ballast: Vec<u64>,
    /// How long a flow sleeps before it asks for it.
    #[serde(default)]
    pub(super) nap_ms: u64,
}

/// How often each request was carried out.
#[object]
pub(super) struct Tally {
    seen: BTreeMap<u64, u32>,
    ballast: Vec<u64>,
}

#[handlers]
impl Tally {
    /// Notes the request; answers how often it was carried out by now.
    fn note(&mut self, _cx: &mut Turn, asked: Asked) -> u32 {
        self.ballast = asked.ballast;
        let times = self.seen.entry(asked.request).or_default();
        *times += 1;
        *times
    }

    /// Notes the request and returns its number, so that a stale result shows.
    fn echo(&mut self, _cx: &mut Turn, asked: Asked) -> u64 {
        self.count(asked.request)
    }

    #[handler(retention = "1s")]
    fn echo_brief(&mut self, _cx: &mut Turn, asked: Asked) -> u64 {
        self.count(asked.request)
    }

    #[handler(retention = "0s")]
    fn echo_unkept(&mut self, _cx: &mut Turn, asked: Asked) -> u64 {
        self.count(asked.request)
    }

    fn seen(&self, _cx: &Read) -> BTreeMap<u64, u32> {
        self.seen.clone()
    }

    /// Has another object note it, by a message that is part of this turn.
    fn pass_on(&mut self, cx: &mut Turn, asked: Asked) {
        let to = asked.to.clone();
        cx.object::<Self>(&to).note(asked).send();
    }

    /// Steps, a sleep and a call; the other object notes it.
    async fn arrange(&mut self, cx: &mut Flow, asked: Asked) -> Result<u32, Terminal> {
        let pause = cx.run("think", || async { Ok(20_u64) }).await?;
        cx.sleep(Duration::from_millis(pause)).await?;
        let to = asked.to.clone();
        cx.object::<Self>(&to).note(asked).await.or_terminal()
    }
}

impl Tally {
    fn count(&mut self, request: u64) -> u64 {
        *self.seen.entry(request).or_default() += 1;
        request
    }
}

/// Has an object note it, without a state of its own that would fence off a second execution.
#[service]
#[derive(Default)]
pub(super) struct Relay;

#[handlers]
impl Relay {
    fn pass_on(&self, cx: &mut Turn, asked: Asked) {
        let to = asked.to.clone();
        cx.object::<Tally>(&to).note(asked).send();
    }

    /// Sleeps, and has it noted then.
    async fn nap(&self, cx: &mut Flow, asked: Asked) -> Result<u32, Terminal> {
        cx.sleep(Duration::from_millis(asked.nap_ms)).await?;
        let to = asked.to.clone();
        cx.object::<Tally>(&to).note(asked).await.or_terminal()
    }
}

/// Runs once for each key.
#[workflow]
pub(super) struct Once;

#[handlers]
impl Once {
    async fn run(&mut self, cx: &mut Flow, asked: Asked) -> Result<u64, Terminal> {
        cx.sleep(Duration::from_millis(asked.nap_ms)).await?;
        let (to, request) = (asked.to.clone(), asked.request);
        cx.object::<Tally>(&to).note(asked).await.or_terminal()?;
        Ok(request)
    }
}

/// A workflow whose key is free again as soon as its run ends.
#[workflow(retention = "0s")]
pub(super) struct Brief;

#[handlers]
impl Brief {
    async fn run(&mut self, cx: &mut Flow, asked: Asked) -> Result<u64, Terminal> {
        let to = asked.to.clone();
        cx.object::<Tally>(&to).echo(asked).await.or_terminal()
    }
}
