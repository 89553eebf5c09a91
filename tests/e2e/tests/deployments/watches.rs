//! Watches of the shared turns of a TypeScript service.

use e2e::cluster::Plan;
use e2e::events::Events;
use e2e::look::counted;
use hyper::Method;

use super::*;

fn node_command(script: &str) -> Option<Command> {
    let (folder, program) = installed("typescript", "node_modules/.bin/node")?;
    let mut command = Command::new(program);
    command.arg(script).env("NODE_PATH", folder.join("node_modules"));
    command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("services"));
    Some(command)
}

fn board(port: u16, label: &str) -> Option<Service> {
    let mut command = node_command("watched.cjs")?;
    command.env("LABEL", label);
    Some(start_on_loopback(command, port))
}

async fn watch(ingress: &Http, handler: &str) -> Events {
    Events::open(ingress.get(&format!("/Board/k/{handler}"))).await
}

async fn next(events: &mut Events) -> Value {
    events.next().await.expect("the watch continues")
}

/// Skips the reports of unanswered evaluations, which a busy machine can cause at any time.
async fn next_result(events: &mut Events) -> Value {
    loop {
        let event = next(events).await;
        if !is_unanswered(&event) {
            return event;
        }
    }
}

fn is_unanswered(event: &Value) -> bool {
    event["code"] == 503 && event.to_string().contains("AB0523")
}

async fn call(ingress: &Http, handler: &str, argument: Value) {
    let answer = ingress.json(&format!("/Board/k/{handler}"), argument).expect().await;
    assert_eq!(answer.status, 200, "{}", answer.text());
}

async fn refusal(ingress: &Http, handler: &str) -> u16 {
    ingress.get(&format!("/Board/k/{handler}")).header("accept", "text/event-stream").expect().await.status
}

#[tokio::test]
async fn watch_follows_commits_and_erasure_with_its_own_argument_and_headers() {
    let Some(service) = board(free_port(), "first") else { return };
    let program = Program::new(app("bank"));
    let Process { ingress, admin, .. } = &program.start();
    register(admin, &service).await;

    let greet = |user| Events::open(ingress.get("/Board/k/greet").header("x-user", user));
    let mut watches = [watch(ingress, "times?argument=2").await, greet("ada").await, greet("bob").await];
    let mut expect = async |points: i64| {
        let wanted = [json!(2 * points), json!(format!("ada has {points}")), json!(format!("bob has {points}"))];
        for (events, wanted) in watches.iter_mut().zip(wanted) {
            assert_eq!(next_result(events).await, wanted);
        }
    };
    expect(0).await;
    call(ingress, "add", json!(3)).await;
    expect(3).await;
    admin.json("/erasures", json!({ "service": "Board", "key": "k" })).ok::<Value>().await;
    expect(0).await;

    let document: Value = admin.get("/services/Board/openapi").ok().await;
    let has_get =
        |handler: &str| document["paths"][format!("/restate/call/Board/{{key}}/{handler}")]["get"].is_object();
    assert_eq!(["points", "add", "flow", "bytes"].map(has_get), [true, false, false, false]);
}

#[tokio::test]
async fn watch_of_anything_but_a_pure_shared_turn_reports_the_cause() {
    let Some(service) = board(free_port(), "first") else { return };
    let program = Program::new(app("bank"));
    let Process { ingress, admin, .. } = &program.start();
    register(admin, &service).await;

    for handler in ["add?argument=1", "flow?argument=1", "bytes?argument=1", "size?argument=1"] {
        assert_eq!(refusal(ingress, handler).await, 400, "{handler}");
    }
    let mut step = watch(ingress, "step").await;
    for events in [&mut step, &mut watch(ingress, "send").await] {
        let failure = next_result(events).await;
        assert!(failure.to_string().contains("AB0541"), "{failure}");
    }
    call(ingress, "add", json!(5)).await;
    assert_eq!(next_result(&mut step).await, 5, "the watch continues, and nothing was sent");
}

#[tokio::test]
async fn shared_turn_that_allows_no_watches_is_called_like_any_handler_of_a_deployment() {
    let Some(service) = board(free_port(), "first") else { return };
    let program = Program::new(app("bank"));
    let Process { ingress, admin, .. } = &program.start();
    register(admin, &service).await;

    for path in ["/Undeclared/k/plain", "/Board/k/plain"] {
        let with_argument = format!("{path}?argument=1");
        for request in [ingress.get(path), ingress.post(path)] {
            assert_eq!(request.header("accept", "text/event-stream").ok::<Value>().await, "no input");
        }
        assert_eq!(ingress.get(&with_argument).ok::<Value>().await, "no input");
        // A browser that sends no `sec-fetch-site` may be following a link on another site.
        assert_eq!(ingress.get(path).header("user-agent", "Mozilla/5.0").expect().await.status, 405);
        let watch = ingress.get(&with_argument).header("accept", "text/event-stream").expect().await;
        assert!(watch.status == 400 && watch.text().contains("abide.watch"), "{}", watch.text());
    }
    for (handler, status) in [("points", 200), ("add", 405), ("flow", 405), ("points/send", 405)] {
        let request = ingress.get(&format!("/Board/k/{handler}")).header("user-agent", "Mozilla/5.0");
        assert_eq!(request.expect().await.status, status, "{handler}");
    }
}

#[tokio::test]
async fn watch_of_a_broken_slow_or_absent_service_reports_that_and_recovers_without_a_commit() {
    let port = free_port();
    let Some(service) = board(port, "first") else { return };
    let program = Program::new(app("bank"));
    let process = program.start();
    let Process { ingress, admin, .. } = &process;
    register(admin, &service).await;
    let queued =
        async || counted(admin, "abide_host_direct_calls_total").await.into_iter().find(|it| it.0.contains("queued"));

    let mut moody = watch(ingress, "moody").await;
    assert_eq!(next_result(&mut moody).await, 0);
    for (mood, points) in [("broken", 1), ("slow", 2)] {
        call(ingress, "setMood", json!(mood)).await;
        call(ingress, "add", json!(1)).await;
        let failure = next(&mut moody).await;
        assert!(is_unanswered(&failure) && !failure.to_string().contains("secret"), "{failure}");
        call(ingress, "setMood", json!("fine")).await;
        assert_eq!(next(&mut moody).await, points);
    }
    assert!(process.said().contains("a secret cause"), "operators learn the cause");

    drop(service);
    let queued_before = queued().await;
    let mut points = watch(ingress, "points").await;
    assert!(is_unanswered(&next(&mut points).await));
    let _service = board(port, "first");
    assert_eq!(next(&mut points).await, 2);
    assert_eq!(queued().await, queued_before, "no evaluation enters the log");
}

#[tokio::test]
async fn watch_ends_when_its_service_is_replaced_or_made_private() {
    let (Some(first), Some(second)) = (board(free_port(), "first"), board(free_port(), "second")) else { return };
    let program = Program::new(app("bank"));
    let Process { ingress, admin, .. } = &program.start();
    register(admin, &first).await;
    let mut label = watch(ingress, "label").await;
    assert_eq!(next_result(&mut label).await, "first");

    register(admin, &second).await;
    assert_eq!(label.next::<Value>().await, None);
    let mut label = watch(ingress, "label").await;
    assert_eq!(next_result(&mut label).await, "second");

    let change = admin.request(Method::PATCH, "/services/Board").header("content-type", "application/json");
    change.body(json!({ "public": false }).to_string()).ok::<Value>().await;
    assert_eq!(label.next::<Value>().await, None);
    assert_eq!(refusal(ingress, "label").await, 400);
}

#[tokio::test]
async fn typescript_client_watches_through_a_change_of_settings_until_the_removal() {
    let (Some(service), Some(mut client)) = (board(free_port(), "first"), node_command("watcher.mjs")) else { return };
    let program = Program::new(app("bank"));
    let Process { ingress, admin, .. } = &program.start();
    let deployment = register(admin, &service).await;
    client.args([ingress.base(), admin.base(), deployment["id"].as_str().unwrap()]);
    let output = client.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_on_follower_or_node_without_replica_continues_through_killed_leader() {
    let Some(service) = board(free_port(), "first") else { return };
    let mut cluster = Plan::new(app("bank")).env("ABIDE_PARTITIONS", "1").start(4).await;
    let leader = cluster.leader_of("p0").await;
    register(&cluster.node(leader).admin, &service).await;
    let others = (0..cluster.len()).filter(|place| *place != leader);
    let nodes: Vec<_> = others.map(|place| cluster.node(place).ingress.clone()).collect();
    let mut watches = Vec::new();
    for node in &nodes {
        wait::until("the node has the service", || Events::first_result(node.get("/Board/k/points"))).await;
        watches.push(watch(node, "points").await);
    }

    for points in 0..3 {
        for events in &mut watches {
            // The result is repeated after an unanswered evaluation.
            let mut seen = next_result(events).await;
            while seen == points - 1 {
                seen = next_result(events).await;
            }
            assert_eq!(seen, points);
        }
        if points == 1 {
            cluster.kill(leader);
        }
        let added = e2e::http::outcome_once(&nodes, "/Board/k/add", 1, &points.to_string()).await;
        assert_eq!(added.status, 200, "{}", added.text());
    }
}
