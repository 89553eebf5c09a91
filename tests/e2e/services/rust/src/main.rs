//! Exercises every SDK operation, with the same responses as `probe.cjs` and `probe.py`. Service names are fixed in
//! Rust, so each mode uses its own key.

use std::collections::HashMap;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use restate_sdk::context::{RequestTarget, RunRetryPolicy};
use restate_sdk::endpoint::ServiceOptions;
use restate_sdk::prelude::*;
use serde_json::{Value, json};

static ATTEMPTS: LazyLock<Mutex<HashMap<String, u32>>> = LazyLock::new(Mutex::default);

fn deposit(key: &str) -> RequestTarget {
    RequestTarget::object("Account", key, "deposit")
}

struct RustProbe;

#[object]
impl RustProbe {
    #[handler]
    async fn state(&self, ctx: ObjectContext<'_>) -> HandlerResult<Json<Value>> {
        ctx.set("a", 1);
        ctx.set("b", Json("two"));
        let mut both = ctx.get_keys().await?;
        both.sort();
        let a = ctx.get::<i64>("a").await?;
        ctx.clear("a");
        let gone = ctx.get::<i64>("a").await?;
        let b = ctx.get::<Json<String>>("b").await?.map(Json::into_inner);
        ctx.clear_all();
        Ok(Json(json!([both, a, gone, b, ctx.get_keys().await?])))
    }

    #[handler]
    async fn refuse(&self, ctx: ObjectContext<'_>) -> HandlerResult<()> {
        ctx.set("kept", true);
        Err(TerminalError::new_with_code(418, "no").into())
    }

    #[handler]
    async fn kept(&self, ctx: SharedObjectContext<'_>) -> HandlerResult<Json<bool>> {
        Ok(Json(ctx.get::<bool>("kept").await?.unwrap_or_default()))
    }

    #[handler]
    async fn steps(&self, ctx: ObjectContext<'_>) -> HandlerResult<Json<Value>> {
        let policy = || {
            let pause = Duration::from_millis(5);
            RunRetryPolicy::default().initial_delay(pause).max_delay(pause)
        };
        let key = ctx.key().to_owned();
        let third = ctx.run(|| async move {
            let mut attempts = ATTEMPTS.lock().expect("nobody panics with it");
            let count = attempts.entry(key).or_default();
            *count += 1;
            if *count < 3 { Err(std::io::Error::other("not yet").into()) } else { Ok(*count - 1) }
        });
        let third = third.retry_policy(policy()).name("third").await?;
        let never = ctx.run(|| async { Err::<(), HandlerError>(std::io::Error::other("never").into()) });
        let given = match never.retry_policy(policy().max_attempts(2)).name("never").await {
            Ok(()) => "done",
            Err(_) => "given up",
        };
        Ok(Json(json!([third, given])))
    }

    #[handler]
    async fn together(&self, ctx: ObjectContext<'_>) -> HandlerResult<Json<Value>> {
        let added = ctx.request::<Json<i64>, Json<i64>>(deposit(ctx.key()), Json(1)).call();
        let slept = ctx.sleep(Duration::from_millis(30));
        let two = ctx.run(|| async { Ok(2) }).name("two").await?;
        let added = added.await?.into_inner();
        slept.await?;
        let first = restate_sdk::select! {
            _ = ctx.sleep(Duration::from_secs(600)) => "late",
            _ = ctx.sleep(Duration::from_millis(10)) => "early",
        };
        Ok(Json(json!([[added, two, "slept"], first])))
    }

    #[handler]
    async fn awakeable(&self, ctx: ObjectContext<'_>) -> HandlerResult<Json<String>> {
        let (id, woken) = ctx.awakeable::<Json<String>>();
        ctx.request::<Json<String>, ()>(RequestTarget::object("RustProbe", ctx.key(), "wake"), Json(id)).send();
        Ok(woken.await?)
    }

    #[handler]
    async fn wake(&self, ctx: SharedObjectContext<'_>, id: Json<String>) -> HandlerResult<()> {
        ctx.resolve_awakeable(&id.into_inner(), Json("woken"));
        Ok(())
    }

    #[handler]
    async fn signal(&self, ctx: ObjectContext<'_>) -> HandlerResult<Json<String>> {
        Ok(ctx.signal::<Json<String>>("go").await?)
    }

    #[handler]
    async fn calls(&self, ctx: ObjectContext<'_>) -> HandlerResult<Json<Value>> {
        let mut same = Vec::new();
        for _ in 0..2 {
            let call = ctx.request::<Json<i64>, Json<i64>>(deposit(ctx.key()), Json(5)).idempotency_key("once");
            same.push(call.call().await?.into_inner());
        }
        let later = ctx.request::<Json<i64>, Json<i64>>(deposit(ctx.key()), Json(7));
        let sent = later.send_after(Duration::from_millis(20)).await?;
        let later = sent.attach::<Json<i64>>().await?.into_inner();
        Ok(Json(json!([same, later])))
    }

    #[handler]
    async fn cancelled(&self, ctx: ObjectContext<'_>) -> HandlerResult<()> {
        if let Err(error) = ctx.sleep(Duration::from_secs(600)).await {
            ctx.set("kept", true);
            return Err(error.into());
        }
        Ok(())
    }

    #[handler]
    async fn request(&self, mut ctx: SharedObjectContext<'_>) -> HandlerResult<Json<Value>> {
        let header = |name: &str| ctx.headers().get(name).map(ToString::to_string);
        let told = (header("x-color"), header("authorization"));
        Ok(Json(json!([told.0, told.1, ctx.rand_uuid().to_string()])))
    }
}

struct RustProbeGate;

#[workflow]
impl RustProbeGate {
    #[handler]
    async fn run(&self, ctx: WorkflowContext<'_>) -> HandlerResult<Json<String>> {
        Ok(ctx.promise::<Json<String>>("word").await?)
    }

    #[handler]
    async fn open(&self, ctx: SharedWorkflowContext<'_>, word: Json<String>) -> HandlerResult<Json<Option<String>>> {
        let before = ctx.peek_promise::<Json<String>>("word").await?.map(Json::into_inner);
        ctx.resolve_promise("word", word);
        Ok(Json(before))
    }
}

#[tokio::main]
async fn main() {
    let told = |name: &str| std::env::var(name).unwrap_or_default();
    let inactivity = Duration::from_millis(told("INACTIVITY_MS").parse().unwrap_or(60_000));
    let options = || ServiceOptions::new().inactivity_timeout(inactivity);
    let mut endpoint = Endpoint::builder()
        .bind(RustProbe.into_service_definition().options(options().enable_lazy_state(told("LAZY") == "1")))
        .bind(RustProbeGate.into_service_definition().options(options()));
    if !told("IDENTITY").is_empty() {
        endpoint = endpoint.identity_key(&told("IDENTITY")).expect("IDENTITY is a public key");
    }
    let address = format!("0.0.0.0:{}", told("PORT")).parse().expect("PORT is a number");
    HttpServer::new(endpoint.build()).listen_and_serve(address).await;
}
