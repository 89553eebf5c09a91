//! Flows that run random scripts. Each returns the results of its steps, which the model compares with the journal.
//!
//! Every wait has a timeout or targets a lower level, so all flows end without help.

use abide::prelude::*;
use abide_model::id::{PartitionId, PartitionKey};
use abide_model::limits::{ORDERED_PACKED_JOURNAL_BYTES_MAX, PACKED_JOURNAL_BYTES_MAX};

use super::bank::Counter;
use crate::rng::Rng;
use crate::{eager, steps};

/// The services whose invocations operators may kill without breaking a tally or a payment.
pub(crate) const SCRIPTED: [&str; 6] = ["Cart", "Errand", "Deal", "Visit", "Feed", "Haul"];

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Script {
    pub(crate) seed: u64,
    /// The depth of further flows that the script may start.
    pub(crate) levels: u8,
}

/// Returns one of four keys, each from another quarter of the hash range, so that all partitions get work.
pub(crate) fn any_key(rng: &mut Rng) -> String {
    key_in_quarter(rng.index(4))
}

pub(crate) fn key_in_quarter(quarter: usize) -> String {
    let quarter = PartitionId(quarter as u32);
    let mut keys = (0..u32::MAX).map(|number| format!("k{number}"));
    keys.find(|key| PartitionId::of(PartitionKey::of(key), 4) == quarter).expect("every quarter has keys")
}

#[object(state_ttl = "2s")]
pub(crate) struct Cart {
    first: u64,
    second: Option<u64>,
}

#[handlers]
impl Cart {
    #[handler(
        retention = "4s",
        journal_retention = "2s",
        retry(initial = "50ms", max_attempts = 2, exhausted = "pause")
    )]
    async fn run(&mut self, cx: &mut Flow, script: Script) -> Result<Vec<u64>, Terminal> {
        // Both assignments always change their field. A flow journals no other write, so a restart might not match.
        self.first = self.first.wrapping_add(script.seed | 1);
        if script.seed.is_multiple_of(8) {
            // The partition refuses the call back to this key as a deadlock.
            let _ = cx.service::<Errand>().call_back(cx.key()).await;
        }
        let results = play(cx, script, false).await?;
        self.second = self.second.xor(Some(results.last().copied().unwrap_or_default()));
        Ok(results)
    }

    fn poke(&mut self, _cx: &mut Turn, number: u64) -> Result<u64, Terminal> {
        steps::panic_sometimes();
        match number % 4 {
            0 => return Err(Terminal::new(400, "refused by the handler")),
            1 => self.first = number,
            2 => self.second = None,
            _ => {}
        }
        Ok(self.first)
    }
}

#[service]
#[derive(Default)]
pub(crate) struct Errand;

#[handlers]
impl Errand {
    #[handler(
        retention = "3s",
        journal_retention = "3s",
        retry(initial = "50ms", max_attempts = 2, exhausted = "fail")
    )]
    async fn run(&self, cx: &mut Flow, script: Script) -> Result<Vec<u64>, Terminal> {
        play(cx, script, false).await
    }

    #[handler(
        eager_steps = true,
        retention = "3s",
        journal_retention = "3s",
        retry(initial = "50ms", max_attempts = 2, exhausted = "fail")
    )]
    async fn hurry(&self, cx: &mut Flow, script: Script) -> Result<Vec<u64>, Terminal> {
        let mut results = eager::chain(cx, script.seed).await?;
        results.extend(play(cx, script, false).await?);
        if script.seed.is_multiple_of(4) {
            // Every second of these journals is too large to be packed.
            let is_huge = script.seed.is_multiple_of(8);
            let bytes = if is_huge { ORDERED_PACKED_JOURNAL_BYTES_MAX } else { PACKED_JOURNAL_BYTES_MAX };
            cx.run("bulk", || async move { Ok("x".repeat(bytes as usize)) }).await?;
        }
        Ok(results)
    }

    async fn call_back(&self, cx: &mut Flow, key: String) -> Result<u64, Terminal> {
        cx.object::<Cart>(key).poke(1).await.or_terminal()
    }

    async fn wake(&self, cx: &mut Flow, awakeable: String) -> Result<(), Terminal> {
        cx.resolve_awakeable(awakeable.parse().expect("the caller passes a valid id"), &1)
    }
}

/// The retention is short, so that ids are reused.
#[workflow(retention = "500ms")]
pub(crate) struct Deal {
    first: u64,
}

#[handlers]
impl Deal {
    async fn run(&mut self, cx: &mut Flow, script: Script) -> Result<Vec<u64>, Terminal> {
        self.first = script.seed;
        play(cx, script, true).await
    }

    async fn watch(&self, cx: &mut Flow, script: Script) -> Result<Vec<u64>, Terminal> {
        play(cx, script, true).await
    }
}

async fn play(cx: &Flow, script: Script, has_promises: bool) -> Result<Vec<u64>, Terminal> {
    let mut rng = Rng::stream(script.seed, "script");
    let id = cx.id();
    let mut results = Vec::new();
    for _ in 0..rng.range(1, 5) {
        let span = rng.millis(1, 400);
        match rng.below(if has_promises { 18 } else { 12 }) {
            0..=2 => results.push(cx.run("step", move || steps::run(id, span)).await?),
            3 => cx.sleep(span).await?,
            4 => drop(cx.join(cx.sleep(span), cx.object::<Counter>(any_key(&mut rng)).add()).await),
            5 => drop(cx.object::<Cart>(any_key(&mut rng)).poke(rng.next()).send_after(span)),
            6 => {
                let (awakeable, woken) = cx.awakeable::<u64>();
                // A restart changes awakeable ids, so a kept send would not match without this step.
                let awakeable = cx.run("id", move || async move { Ok(awakeable.to_string()) }).await?;
                cx.service::<Errand>().wake(awakeable).send_after(rng.millis(0, 200));
                let _ = cx.timeout(span, woken).await;
            }
            7 => drop(cx.timeout(span, cx.signal::<u64>("go")).await),
            8 if rng.chance(4_000) => return Err(Terminal::new(422, "failed by the script")),
            8..=11 => start_child(cx, script, &mut rng).await?,
            _ => use_promise(cx, &mut rng).await,
        }
    }
    Ok(results)
}

async fn start_child(cx: &Flow, parent: Script, rng: &mut Rng) -> Result<(), Terminal> {
    let Some(levels) = parent.levels.checked_sub(1) else { return Ok(()) };
    let script = Script { seed: rng.next(), levels };
    match rng.below(7) {
        0 => drop(cx.service::<Errand>().run(script).await),
        1 => drop(cx.service::<Errand>().run(script).idempotency_key(format!("{levels}{}", any_key(rng))).await),
        2 => drop(cx.workflow::<Deal>(any_key(rng)).run(script).await),
        action => {
            // A signal to a delayed child arrives before its start.
            let request = cx.service::<Errand>().run(script);
            let sent = if action == 5 { request.send_after(rng.millis(0, 200)) } else { request.send() };
            let child = cx.invocation(sent.invocation_id().await?);
            match action {
                3 => drop(child.attach::<Vec<u64>>().await),
                4 => drop(child.output::<Vec<u64>>().await),
                5 => child.signal("go", &1)?,
                _ => child.cancel(),
            }
        }
    }
    Ok(())
}

async fn use_promise(cx: &Flow, rng: &mut Rng) {
    let promise = cx.promise::<u64>(rng.pick(&["a", "b"]));
    match rng.below(6) {
        0 => drop(promise.peek().await),
        1 => drop(promise.reject(410, "rejected by the script").await),
        2 | 3 => drop(promise.resolve(&rng.next()).await),
        _ => drop(cx.timeout(rng.millis(1, 1_000), promise).await),
    }
}
