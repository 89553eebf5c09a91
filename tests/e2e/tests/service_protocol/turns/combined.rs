//! Turns of deployments that meet removed handlers, erasures, scopes, priorities, restores and operators.
//!
//! A slow machine makes the node repeat a direct call, so the mock answers any number of requests. A test that holds a
//! request uses a send, which has no such deadline.

use e2e::Cli;

use super::*;

/// One request to a cart, whose state is the list of all added arguments.
struct CartRequest {
    attempt: Attempt,
    items: Vec<Value>,
    argument: Value,
}

impl CartRequest {
    /// Skips the requests that the node has abandoned.
    async fn next(played: &mut Played) -> Self {
        loop {
            if let Some(request) = Self::read(played.attempt().await).await {
                return request;
            }
        }
    }

    async fn read(mut attempt: Attempt) -> Option<Self> {
        let (start, journal) = attempt.try_journal().await?;
        let items = start.all(4).first().map(|field| serde_json::from_slice(&field.bytes(2)).unwrap());
        let argument = match serde_json::from_slice::<Value>(&journal[0].all(14)[0].bytes(1)).unwrap() {
            argument if argument == "place" => json!(format!("{}:{}", start.text(10), start.text(6))),
            argument => argument,
        };
        Some(Self { attempt, items: items.unwrap_or_default(), argument })
    }

    fn answer(mut self) {
        if self.argument == "step" {
            return self.attempt.say(RUN, &[]);
        }
        if self.attempt.path.ends_with("/add") {
            self.items.push(self.argument);
            set(&mut self.attempt, "items", &json!(self.items).to_string());
        }
        self.attempt.finish(&json!(self.items).to_string());
    }
}

/// Answers all further requests.
fn serve(mut played: Played) {
    tokio::spawn(async move {
        while let Some(attempt) = played.next_attempt().await {
            if let Some(request) = CartRequest::read(attempt).await {
                request.answer();
            }
        }
    });
}

async fn send_item(process: &Process, key: &str, item: &str) -> String {
    process.ingress.json(&format!("/Cart/{key}/add/send"), item).expect().await.invocation()
}

async fn until_items(process: &Process, expected: Value) {
    wait::until("the cart has its items", || async {
        let items: Value = process.ingress.json("/Cart/k/show", 0).ok().await;
        if items == expected { Ok(()) } else { Err(items) }
    })
    .await;
}

fn cli(process: &Process) -> Cli {
    Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), process)
}

async fn cart_without_add() -> Played {
    let mut service = cart();
    service["handlers"] = json!([{ "name": "put" }, { "name": "show", "ty": "SHARED" }]);
    let manifest = json!({
        "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": 6, "services": [service],
    });
    Played::start(&manifest).await
}

/// Waits until `/now` reports `count` invocations without code, and returns that problem.
async fn until_stranded(process: &Process, count: u64) -> Value {
    wait::until("the work is reported", || async {
        let now: Value = process.admin.get("/now").ok().await;
        let is_wanted = |problem: &&Value| problem["kind"] == "work-without-code" && problem["count"] == count;
        now["problems"].as_array().unwrap().iter().find(is_wanted).cloned().ok_or(now)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_handler_causes_a_warning_and_its_turns_are_reported_until_it_returns() {
    let (process, mut old) = play(6, cart()).await;
    let mut ids = Vec::new();
    for item in ["running", "killed", "waiting"] {
        ids.push(send_item(&process, "k", item).await);
    }
    let running = CartRequest::next(&mut old).await;
    let new = cart_without_add().await;
    let cli = cli(&process);
    let old_id = cli.ok("services describe Cart")["deployment_id"].as_str().unwrap().to_owned();
    for command in [format!("update {old_id} --overwrite --uri"), "register".to_owned()] {
        let preview = cli.run(&format!("deployments {command} {}", new.uri));
        assert!(preview.code == 2 && preview.stderr.contains("removes `Cart/add`."), "{preview:?}");
    }
    let register = |uri: &str| cli.ok(&format!("deployments register {uri} --force --yes"))["info"].to_string();
    assert!(register(&new.uri).contains("removes `Cart/add`."));
    assert!(!register(&new.uri).contains("removes `Cart/add`."));
    running.answer();

    let problem = until_stranded(&process, 2).await;
    assert_eq!(problem["name"], "Cart/add");
    assert!(problem["action"].as_str().unwrap().starts_with("register a deployment"), "{problem}");
    let blocked = becomes(&process, &ids[1], "backing-off").await;
    assert_eq!(blocked["attempt"], blocked["attempts_failed"]);
    order(&process, &ids[1], "kill").await;
    until_stranded(&process, 1).await;
    register(&old.uri);
    serve(old);
    until_items(&process, json!(["running", "waiting"])).await;
}

#[tokio::test]
async fn report_of_a_removed_handler_spares_the_flows_of_the_earlier_deployment() {
    let (process, mut old) = play(6, object(json!({}))).await;
    let pinned = send_item(&process, "pinned", "a").await;
    let mut attempt = old.attempt().await;
    sleep(&mut attempt, 3_600_000, 1);
    attempt.say(SUSPENSION, &[(1, Number(1))]);
    becomes(&process, &pinned, "suspended").await;
    let delayed = process.ingress.json("/Cart/k/add/send?delay=1h", "b").expect().await.invocation();
    send_item(&process, "k", "c").await;
    let running = CartRequest::next(&mut old).await;
    let queued = send_item(&process, "k", "d").await;
    let new = cart_without_add().await;
    assert_eq!(process.admin.json("/deployments", json!({ "uri": new.uri })).expect().await.status, 201);

    let until_selected = async |id: &str| {
        wait::until("the report selects one invocation", || async {
            let problem = until_stranded(&process, 1).await;
            let filter = problem["filter"].as_str().unwrap().replace(' ', "%20").replace('"', "%22");
            let page: Value = process.admin.get(&format!("/invocations?filter={filter}")).ok().await;
            let found = &page["invocations"];
            if found[0]["id"] == id && found[1].is_null() { Ok(()) } else { Err(problem) }
        })
        .await;
    };
    until_selected(&delayed).await;
    running.answer();
    until_selected(&queued).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_and_the_command_show_exclusive_and_shared_turns() {
    let (process, played) = play(6, cart()).await;
    serve(played);
    let cli = cli(&process);
    for handler in ["add", "show"] {
        assert_eq!(cli.ok(&format!("call Cart/k/{handler} 1"))["value"], json!([1]));
        let error = cli.run(&format!("call Cart/k/{handler} \"step\"")).document["error"].take();
        assert!(error["code"] == "AB0541" && error["message"].as_str().unwrap().ends_with("[AB0541]"), "{error}");

        let labels = format!("service=\"Cart\",handler=\"{handler}\"");
        let timed = counted(&process.admin, "abide_host_turn_seconds_count").await;
        assert!(timed.get(&format!("{{{labels}}}")) >= Some(&2.0), "{timed:?}");
        let completed = counted(&process.admin, "abide_invocations_completed_total").await;
        for outcome in ["success", "failure"] {
            assert_eq!(completed.get(&format!("{{{labels},outcome=\"{outcome}\"}}")), Some(&1.0), "{completed:?}");
        }
    }
    wait::until("the statistics have all calls", || async {
        let history: Value = process.admin.get("/history?range=15m&service=Cart").ok().await;
        let total = &history["all"]["total"];
        if total["ended"] == 4 && total["failed"] == 2 { Ok(()) } else { Err(history) }
    })
    .await;
    let sent = send_item(&process, "k", "step").await;
    assert_eq!(cli.run(&format!("invocations attach {sent}")).document["error"]["code"], "AB0541");
}

/// Erases a cart while the request to `path` runs on its state. Returns the response and the items afterwards.
async fn erase_during(path: &str) -> (Answer, Value) {
    let (process, mut played) = play(6, cart()).await;
    let first = send_item(&process, "k", "secret").await;
    CartRequest::next(&mut played).await.answer();
    becomes(&process, &first, "completed").await;
    let response = call(&process, path);
    let outdated = CartRequest::next(&mut played).await;
    assert_eq!(outdated.items, ["secret"]);
    let erasure = process.admin.json("/erasures", json!({ "service": "Cart", "key": "k" })).expect().await.field("id");
    wait::until("the erasure has finished", || async {
        let progress: Value = process.admin.get(&format!("/erasures/{}", erasure.as_str().unwrap())).ok().await;
        if progress["partitions_left"] == 0 { Ok(()) } else { Err(progress) }
    })
    .await;
    outdated.answer();
    serve(played);
    (response.await.unwrap(), process.ingress.json("/Cart/k/add", "new").ok().await)
}

#[tokio::test]
async fn erasure_during_a_turn_keeps_its_state_from_returning() {
    let (_, items) = erase_during("/Cart/k/add/send").await;
    assert_eq!(items, json!(["new"]));
    // The erasure ends a call that has entered the log. A direct call runs again on the new object.
    let (response, items) = erase_during("/Cart/k/add").await;
    assert!(!response.text().contains("secret"), "{response:?}");
    assert_eq!(items, if response.status == 410 { json!(["new"]) } else { json!(["hello", "new"]) });
}

#[tokio::test]
async fn turns_and_their_sends_keep_to_their_scopes() {
    let (process, mut played) = play(7, cart()).await;
    process.ingress.json("/restate/scope/a/send/Cart/k/add", "place").expect().await.invocation();
    let mut sender = CartRequest::next(&mut played).await;
    let place = [(1, Text("Cart")), (2, Text("add")), (3, Text("\"place\"")), (6, Text("k"))];
    sender.attempt.say(SEND, &[&place[..], &[(10, Number(1))]].concat());
    serve(played);
    // The sender still holds the key in its own scope.
    let add_once =
        |scope| process.ingress.json(&format!("/restate/scope/{scope}/call/Cart/k/add"), "place").key("once");
    assert_eq!(add_once("b").ok::<Value>().await, json!(["b:k"]));
    sender.answer();
    assert_eq!(add_once("a").ok::<Value>().await, json!(["a:k", "a:k"]));
    until_items(&process, json!([":k"])).await;
    assert_eq!(process.ingress.json("/restate/scope/b/call/Cart/k/show", 0).ok::<Value>().await, json!(["b:k"]));
}

#[tokio::test]
async fn queued_turns_run_by_priority_after_the_running_one() {
    let (process, mut played) = play(6, cart()).await;
    send_item(&process, "k", "holder").await;
    let holder = CartRequest::next(&mut played).await;
    send_item(&process, "sender", "").await;
    let mut sender = CartRequest::next(&mut played).await;
    for (index, priority) in (1..).zip(["low", "normal", "high"]) {
        let header = message(&[(1, Text("x-abide-priority")), (2, Text(priority))]);
        let item = json!(priority).to_string();
        let target = [(1, Text("Cart")), (2, Text("add")), (6, Text("k"))];
        sender.attempt.say(SEND, &[target, [(3, Text(&item)), (5, Raw(&header)), (10, Number(index))]].concat());
    }
    sender.answer();
    wait::until("the messages have arrived", || async {
        let page: Value = process.admin.get("/invocations?filter=key=k").ok().await;
        if page["invocations"].as_array().unwrap().len() == 4 { Ok(()) } else { Err(page) }
    })
    .await;
    holder.answer();
    serve(played);
    until_items(&process, json!(["holder", "high", "normal", "low"])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_cluster_runs_the_queued_turns_once() {
    let mut program = Program::new(app("actors"));
    let store = program.path("snapshots").display().to_string();
    program.set_env("ABIDE_SNAPSHOT__TO", &store);
    let process = program.start();
    let mut played = join(&process, 6, cart()).await;
    send_item(&process, "k", "running").await;
    let _lost = CartRequest::next(&mut played).await;
    send_item(&process, "k", "queued").await;
    let cli = cli(&process);
    cli.ok("cluster snapshots create");
    process.kill();
    std::fs::remove_dir_all(program.data()).unwrap();
    cli.ok(&format!("cluster restore --from {store} --data {}", program.data().display()));
    serve(played);
    let process = program.start();
    let items: Value = process.ingress.json("/Cart/k/add", "new").ok().await;
    assert_eq!(items, json!(["running", "queued", "new"]));
}
