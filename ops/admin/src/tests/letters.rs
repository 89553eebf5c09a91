use abide_model::protocol::Header;

use super::*;

/// Polls the dead letters until there are `count`.
async fn letters(api: &TestApi, count: usize) -> Vec<Value> {
    for _ in 0..6_000 {
        let (_, list) = api.send(Method::GET, "/deadletters?service=Counter", "").await;
        let found = list["deadletters"].as_array().unwrap();
        if found.len() == count {
            return found.clone();
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("there are never {count} dead letters");
}

#[tokio::test]
async fn letters_are_paged_and_described() {
    let api = TestApi::default();
    let mut request = Headless::request("k", "refuse", "\"no\"", None);
    request.headers.push(Header { key: "x".into(), value: "1".into() });
    let id = api.engine.send(request).await.unwrap().invocation;
    for _ in 0..2 {
        api.invoke("Counter", "refuse", json!({ "key": "k", "input": "no" })).await;
    }
    let all = letters(&api, 3).await;
    let expected = json!({
        "service": "Counter", "invocation_id": id.to_string(), "target": "Counter/k/refuse", "input_bytes": 4,
        "target_service_name": "Counter", "target_handler_name": "refuse",
    });
    assert_fields(&all[0], &expected);
    assert_fields(&all[0]["failure"], &json!({ "code": 418, "message": "no" }));
    let first = api.get("/deadletters?limit=1").await;
    let rest = api.get(&format!("/deadletters?after={}", first["next"].as_str().unwrap())).await;
    assert_eq!((&first["deadletters"], rest), (&json!(all[..1]), json!({ "deadletters": all[1..] })));

    let partition = all[0]["partition"].as_str().unwrap();
    for partition in [partition, &partition[1..]] {
        let letter = api.get(&format!("/deadletters/Counter/{partition}/{}", all[0]["seq"])).await;
        assert_fields(&letter, &json!({ "input": "\"no\"", "headers": [{ "key": "x", "value": "1" }] }));
    }
    let (status, unknown) = api.send(Method::GET, "/deadletters/Counter/p3/99", "").await;
    assert_eq!(status, 404);
    assert_eq!(unknown["message"], "The requested dead letter 'Counter/p3/99' does not exist");
    for path in ["/deadletters/Counter/x/1", "/deadletters/Counter/p3/x", "/deadletters?limit=x"] {
        assert_eq!(api.send(Method::GET, path, "").await.0, 400, "{path}");
    }

    let (_, some) = api.send(Method::POST, "/deadletters/Counter/redrive?limit=2", "").await;
    assert_fields(&some, &json!({ "matched": 2, "more": true }));
    let (_, none) = api.send(Method::POST, "/deadletters/Signup/redrive", "").await;
    assert_eq!(none, json!({ "matched": 0, "succeeded": [], "failed": [], "more": false }));
}

#[tokio::test]
async fn failed_sends_are_dead_letters_until_redriven() {
    let api = TestApi::default();
    let engine = &api.engine;
    for key in ["a", "b", "c"] {
        engine.send(Headless::request(key, "refuse", "\"not today\"", None)).await.unwrap();
    }
    let (_, called) = engine.call(Headless::request("d", "refuse", "\"at once\"", None)).unwrap();
    called.await.unwrap().unwrap();
    let found = letters(&api, 3).await;
    let place =
        |letter: &Value| format!("/deadletters/Counter/{}/{}", letter["partition"].as_str().unwrap(), letter["seq"]);
    let (status, one) = api.send(Method::GET, &place(&found[0]), "").await;
    assert_eq!((status, &one["input"]), (200, &json!("\"not today\"")));
    assert_eq!(one["failure"]["code"], 418);
    let (status, again) = api.send(Method::POST, &format!("{}/redrive", place(&found[0])), "").await;
    assert_eq!(status, 200, "{again}");
    let new: InvocationId = again["new_invocation_id"].as_str().unwrap().parse().unwrap();
    assert_ne!(again["new_invocation_id"], one["invocation_id"]);
    // The new invocation fails too, and leaves its own dead letter.
    engine.attach(new).await.ok();
    let found = letters(&api, 3).await;
    assert!(found.iter().any(|letter| letter["invocation_id"] == new.to_string()), "{found:?}");
    let (_, all) = api.send(Method::POST, "/deadletters/Counter/redrive?limit=1000", "").await;
    assert_eq!((&all["matched"], &all["failed"], &all["more"]), (&json!(3), &json!([]), &json!(false)));
    for letter in letters(&api, 3).await {
        assert_eq!(api.send(Method::DELETE, &place(&letter), "").await.0, 200);
        assert_eq!(api.send(Method::DELETE, &place(&letter), "").await.0, 404);
    }
    letters(&api, 0).await;
}
