//! Passes the caller's values unchecked to the operations of the SDK, like a handler that trusts its input.

use std::process::ExitCode;

use abide::prelude::*;
use abide::{Limit, Log, Map};
use axum::Router;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::routing::post;
use e2e::odd::UNKNOWN_OPERATION;
use serde_json::Value;

/// The longest wait of an operation whose event may never come.
const PATIENCE: Duration = Duration::from_millis(20);

/// An operation and its arguments.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Operands {
    operation: String,
    name: String,
    text: String,
    number: u64,
    value: Value,
}

impl Operands {
    /// The largest number stands for the longest duration.
    fn duration(&self) -> Duration {
        if self.number == u64::MAX { Duration::MAX } else { Duration::from_millis(self.number) }
    }

    fn count(&self) -> u32 {
        u32::try_from(self.number).unwrap_or(u32::MAX)
    }

    fn code(&self) -> u16 {
        u16::try_from(self.number).unwrap_or(u16::MAX)
    }

    fn limit_name(&self) -> &'static str {
        self.name.clone().leak()
    }
}

fn unknown_operation() -> Terminal {
    Terminal::new(UNKNOWN_OPERATION, "unknown operation")
}

#[object(retry(max_attempts = 1, exhausted = "fail"))]
struct Shelf {
    #[index(public)]
    label: String,
    #[index(unique)]
    code: Option<String>,
    items: Map<String, Value>,
    notes: Log<String>,
    #[serde(flatten)]
    extra: std::collections::BTreeMap<String, Value>,
}

#[handlers]
impl Shelf {
    fn stock(&mut self, _: &mut Turn, text: String) {
        self.items.insert(text.clone(), Value::Null);
        self.notes.push(text.clone());
        self.label = text;
    }

    fn label(&self, _: &Read) -> String {
        self.label.clone()
    }

    fn item(&self, _: &Read, name: String) -> Option<Value> {
        self.items.get(&name)
    }

    fn notes(&self, _: &Read) -> &Log<String> {
        &self.notes
    }

    /// Sends its awakeable to the label of the shelf `key`, and waits for it.
    async fn wait(&self, cx: &mut Flow, key: String) -> Result<Value, Terminal> {
        let (id, answer) = cx.awakeable();
        cx.object::<Self>(key).stock(id.to_string()).send();
        answer.await
    }

    fn in_turn(&mut self, cx: &mut Turn, operands: Operands) -> Result<(), Terminal> {
        let (name, text) = (operands.name.clone(), operands.text.clone());
        let stock = |key: &str| cx.object::<Self>(key).stock("a".to_owned());
        match operands.operation.as_str() {
            "send" => stock(&text).idempotency_key(name).send_after(operands.duration()),
            "send_at" => stock("b").header(name, text).send_at(Millis(operands.number)),
            "set_timer" => stock(&text).set_timer(name, operands.duration()),
            "set_timer_at" => stock("b").set_timer_at("a", Millis(operands.number)),
            "cancel_timer" => cx.cancel_timer::<Self>(text, &name),
            "transaction" => {
                cx.transaction((stock(&text), stock("b"))).idempotency_key(name).send_after(operands.duration())
            }
            "erase_key" => cx.erase_key::<Delivery>(text),
            "erase_prefix" => cx.erase_prefix::<Delivery>(text),
            _ => return self.use_state(operands),
        }
        Ok(())
    }

    async fn in_flow(&mut self, cx: &mut Flow, operands: Operands) -> Result<(), Terminal> {
        // Only a collection with rows reads the store.
        self.items.insert("a".to_owned(), Value::Null);
        self.notes.push("a".to_owned());
        cx.save().await?;

        if operands.operation == "run_streaming" {
            let text = operands.text;
            let push = |output: abide::LogWriter<String>| async move { Ok(output.push(text)?) };
            return cx.run_streaming(&operands.name, &mut self.notes, |_| "retry".to_owned(), push).await;
        }
        let timed = cx.timeout(PATIENCE, use_context(cx, &operands)).await;
        match timed {
            Ok(Err(error)) if error.code == UNKNOWN_OPERATION => self.use_state(operands),
            Ok(result) => result,
            Err(_) => Ok(()),
        }
    }

    fn use_state(&mut self, operands: Operands) -> Result<(), Terminal> {
        let code = operands.code();
        let Operands { operation, name, text, number, value } = operands;
        match operation.as_str() {
            "index" => self.label = text,
            "unique" => self.code = Some(text),
            "field" => drop(self.extra.insert(name, value)),
            "get" => drop(self.items.get(&text)),
            "insert" => drop(self.items.insert(text, value)),
            "remove" => drop(self.items.remove(&text)),
            "range" => drop(self.items.range(name..=text).next()),
            "range_backward" => drop(self.items.range(name..text).next_back()),
            "log" => {
                drop((
                    self.notes.get(number),
                    self.notes.range(number..).next(),
                    self.notes.range(..=number).next_back(),
                ));
                self.notes.trim(number);
                self.notes.push(text);
            }
            "fail" => return Err(Terminal::new(code, text)),
            _ => return Err(unknown_operation()),
        }
        Ok(())
    }
}

async fn use_context(cx: &Flow, operands: &Operands) -> Result<(), Terminal> {
    let (name, text) = (operands.name.clone(), operands.text.clone());
    let (duration, time) = (operands.duration(), Millis(operands.number));
    let stock = |key: &str| cx.object::<Shelf>(key).stock("a".to_owned());
    match operands.operation.as_str() {
        "run" => drop(cx.run(&name, || async { Ok(text) }).await?),
        "run_blocking" => drop(cx.run_blocking(&name, move || Ok(text)).await?),
        "step_failure" => cx.run("a", || async { Err::<(), _>(StepError::terminal(operands.code(), text)) }).await?,
        "retry_in" => {
            let step = cx.run("a", || async { Err::<(), _>(StepError::retry_in(duration, text)) });
            step.retry(RetryPolicy::attempts(2)).await?;
        }
        "retry" => {
            let policy = RetryPolicy::attempts(operands.count()).initial(duration).max_interval(duration);
            let step = cx.run("a", || async { Err::<(), _>(StepError::retryable("a")) });
            step.retry(policy.factor(operands.count().into())).await?;
        }
        "step_limit" => {
            let limit = Limit::concurrency(operands.limit_name(), operands.count()).tenant(text);
            cx.run("a", || async { Ok(()) }).limit(limit).await?;
        }
        "acquire" => cx.acquire(Limit::concurrency(operands.limit_name(), operands.count()).tenant(text)).await?,
        "rate" => cx.acquire(Limit::rate("rate", operands.count(), duration).tenant(text)).await?,
        "rate_period" => cx.acquire(Limit::rate("period", 1, duration)).await?,
        "release" => cx.release(Limit::concurrency(operands.limit_name(), operands.count()).tenant(text)),
        "changed" => drop(cx.changed(&name).to_string()),
        "sleep" => cx.sleep(duration).await?,
        "sleep_until" => cx.sleep_until(time).await?,
        "timeout" => drop(cx.timeout(duration, cx.signal::<()>(name)).await),
        "signal" => {
            cx.send_signal(cx.id(), name.clone(), &operands.value)?;
            cx.signal::<Value>(name).await?;
        }
        "awakeable" => {
            let (id, answer) = cx.awakeable::<Value>();
            cx.reject_awakeable(id, text);
            cx.resolve_awakeable(id, &operands.value)?;
            answer.await?;
        }
        "call" => drop(stock(&text).idempotency_key(name).await),
        "call_raw" => drop(cx.call_raw(&name, Some("b"), &text, &operands.value).await),
        "send" => drop(stock(&text).idempotency_key(name).send_after(duration)),
        "send_at" => drop(stock("b").header(name, text).send_at(time)),
        "set_timer" => stock(&text).set_timer(name, duration),
        "set_timer_at" => stock("b").set_timer_at("a", time),
        "cancel_timer" => cx.cancel_timer::<Shelf>(text, &name),
        "transaction" => drop(cx.transaction((stock(&text), stock("b"))).idempotency_key(name).await),
        "workflow" => drop(cx.workflow_handle::<Delivery>(text).output::<()>().await?),
        "erase_key" => cx.erase_key::<Delivery>(text),
        "erase_prefix" => cx.erase_prefix::<Delivery>(text),
        "keys" => drop(cx.keys::<Shelf>(Some(text)).await?),
        "find" => drop(cx.find(Shelf::by_label().eq(text).limit(operands.count())).await?),
        "find_range" => drop(cx.find(Shelf::by_label().range(name..text).descending()).await?),
        "find_after" => drop(cx.find(Shelf::by_label().after(text)).await?),
        "find_until" => drop(cx.find(Shelf::by_label().until(text)).await?),
        "count" => drop(cx.count(Shelf::by_label().scope(name).eq(text)).await?),
        _ => return Err(unknown_operation()),
    }
    Ok(())
}

#[workflow(retry(max_attempts = 1, exhausted = "fail"))]
struct Delivery {
    note: String,
}

#[handlers]
impl Delivery {
    async fn run(&mut self, cx: &mut Flow, operands: Operands) -> Result<(), Terminal> {
        let promise = || cx.promise::<Value>(operands.name.clone());
        match operands.operation.as_str() {
            "resolve" => promise().resolve(&operands.value).await?,
            "reject" => promise().reject(operands.code(), operands.text.clone()).await?,
            "peek" => drop(promise().peek().await?),
            "await" => drop(cx.timeout(PATIENCE, promise()).await),
            _ => return Err(unknown_operation()),
        }
        Ok(())
    }
}

/// The in-process client passes none of the checks of the ingress.
async fn use_client(client: Client, operands: Operands) -> Option<()> {
    let (name, text) = (operands.name.clone(), operands.text.clone());
    let stock = |key: &str| client.object::<Shelf>(key).stock("a".to_owned());
    match operands.operation.as_str() {
        "call" => drop(stock(&text).idempotency_key(name).await),
        "call_raw" => drop(client.call_raw(&name, Some("b"), &text, &operands.value).await),
        "read" => drop(client.object::<Shelf>(text).item(name).await),
        "watch" => drop(client.object::<Shelf>(text).item(name).watch().next().await),
        "send" => drop(stock(&text).idempotency_key(name).send_after(operands.duration()).await),
        "send_at" => drop(stock("b").header(name, text).send_at(Millis(operands.number)).await),
        "batch" => drop(client.batch(vec![stock(&text).idempotency_key(name)]).await),
        "transaction" => drop(client.transaction((stock(&text), stock("b"))).idempotency_key(name).await),
        "acting_as" => {
            drop(client.acting_as(&name, &[&text]).map(|caller| caller.object::<Shelf>("b").label().send()).ok()?.await)
        }
        "signal" => {
            let waiting = client.object::<Shelf>("b").wait("b".to_owned()).send().await.ok()?;
            drop(client.invocation(waiting.id).signal(name, &operands.value).await);
        }
        "workflow" => drop(client.workflow_handle::<Delivery>(text).output::<()>().await),
        "find" => drop(client.find(Shelf::by_label().eq(text).limit(operands.count())).await),
        "find_range" => drop(client.find(Shelf::by_label().range(name..text).descending()).await),
        "find_after" => drop(client.find(Shelf::by_label().after(text)).await),
        "find_until" => drop(client.find(Shelf::by_label().until(text)).await),
        "count" => drop(client.count(Shelf::by_label().scope(name).eq(text)).await),
        _ => return None,
    }
    Some(())
}

fn client_router(client: Client) -> Router {
    let handle = async move |body: Bytes| {
        let Ok(operands) = serde_json::from_slice(&body) else { return StatusCode::BAD_REQUEST };
        match use_client(client, operands).await {
            Some(()) => StatusCode::OK,
            None => StatusCode::from_u16(UNKNOWN_OPERATION).unwrap_or_default(),
        }
    };
    Router::new().route("/client", post(handle))
}

pub(crate) fn serve() -> ExitCode {
    abide::Server::builder().bind::<Shelf>().bind::<Delivery>().router(|node| client_router(node.client())).serve()
}
