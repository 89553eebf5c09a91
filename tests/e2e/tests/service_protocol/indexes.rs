//! An operator's index on the state of a deployment.

use e2e::Cli;
use e2e::events::Events;

use super::*;

async fn place(process: &Process, played: &mut Played, key: &str, owner: &str, placed_at: &str) {
    let answer = call(process, &format!("/Cart/{key}/add"));
    let mut attempt = played.attempt().await;
    attempt.journal().await;
    for (field, text) in [("owner", owner), ("placed_at", placed_at)] {
        attempt.say(SET_STATE, &[(1, Text(field)), (3, Raw(&message(&[(1, Text(&json!(text).to_string()))])))]);
    }
    attempt.finish("1");
    assert_eq!(answer.await.unwrap().status, 200);
}

fn keys(page: &Value) -> Vec<&str> {
    page["hits"].as_array().unwrap().iter().map(|hit| hit["key"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn operator_index_on_a_deployment_finds_old_and_new_state_until_it_is_dropped() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    place(&process, &mut played, "late", "ada", "2026-03-01T09:00:00Z").await;
    place(&process, &mut played, "other", "bob", "2026-03-01T09:00:00Z").await;
    let create = "indexes create Cart by_owner owner placed_at:time --counted";
    assert_eq!(cli.ok(create)["usage"], "operator");
    place(&process, &mut played, "early", "ada", "2026-03-01T10:00:00+02:00").await;

    let find = |flags: &str| cli.ok(&format!("indexes find Cart by_owner --eq ada {flags}"));
    assert_eq!(keys(&find("")), ["early", "late"]);
    assert_eq!(keys(&find("--gt 2026-03-01T10:30:00+02:00")), ["late"]);
    let first = find("--desc --limit 1");
    assert_eq!(keys(&find(&format!("--desc --after {}", first["next"].as_str().unwrap()))), ["early"]);
    assert_eq!(cli.ok("indexes count Cart by_owner --eq ada"), json!({ "count": 2, "exact": true }));
    cli.ok("erase Cart early --yes");
    assert_eq!(keys(&find("")), ["late"]);

    for (line, code, cause) in [
        ("create Cart by_owner owner", 4, "drop it first"),
        ("create Cart other placed_at:date", 2, "`time`"),
        ("create Cart other owner,placed_at", 2, "separately"),
        ("create Counter by_value value", 2, "Rust"),
        ("find Cart by_owner --eq ada --lt -1", 2, "placed_at"),
        ("find Cart by_owner --after -x", 2, "cursor"),
        ("drop Cart other --yes", 3, "no index"),
    ] {
        let refused = cli.run(&format!("indexes {line}"));
        assert!(refused.code == code && refused.stderr.contains(cause), "{line}: {refused:?}");
    }

    let outside = || process.ingress.get("/restate/index/Cart/by_owner?eq=bob");
    assert_eq!(outside().expect().await.status, 404);
    assert_eq!(cli.ok(&format!("{create} --public"))["public"], true);
    assert_eq!(keys(&outside().ok().await), ["other"]);
    cli.ok("indexes drop Cart by_owner --yes");
    assert_eq!(outside().expect().await.status, 404);
    assert_eq!(cli.ok("indexes list Cart")["indexes"], json!([]));
}

#[tokio::test]
async fn live_query_of_an_index_that_becomes_private_or_is_dropped_ends() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    let outside = || process.ingress.get("/restate/index/Cart/by_owner/count");
    for (count, change) in ["create Cart by_owner owner", "drop Cart by_owner --yes"].into_iter().enumerate() {
        cli.ok("indexes create Cart by_owner owner --public");
        let mut live = Events::open(outside()).await;
        assert_eq!(live.next::<Value>().await.unwrap()["count"], count);
        cli.ok(&format!("indexes {change}"));
        place(&process, &mut played, &count.to_string(), "ada", "2026-03-01").await;
        assert_eq!(live.next::<Value>().await, None, "{change}");
        assert_eq!(outside().header("accept", "text/event-stream").expect().await.status, 404);
    }
}

#[tokio::test]
async fn sql_filter_on_a_deployments_state_reads_fewer_rows_with_an_operators_index() {
    let program = Program::new(env!("CARGO_BIN_EXE_e2e-sql")).env("ABIDE_PARTITIONS", "2");
    let program = program.env("ABIDE_SQL__SCANNED_ROWS", "10");
    let process = program.start();
    let mut played = join(&process, 6, object(json!({}))).await;
    for number in 0..12 {
        place(&process, &mut played, &format!("k{number}"), &format!("o{}", number / 2), "2026-03-01").await;
    }
    let text = r#"SELECT service_key FROM state
        WHERE service_name = 'Cart' AND key = 'owner' AND value_utf8 IN ('"o0"', '"o3"', 'o4') ORDER BY 1"#;
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    cli.ok("indexes create Cart by_time placed_at owner");
    assert_eq!(process.admin.json("/query", json!({ "query": text })).expect().await.status, 422);
    cli.ok("indexes create Cart by_owner owner placed_at:time");
    assert_eq!(crate::sql::rows(&process.admin, text).await, json!([["k0"], ["k1"], ["k6"], ["k7"]]));
    process.stop();
}

#[tokio::test]
async fn public_index_of_a_service_that_becomes_private_is_no_longer_served() {
    let (process, _played) = play(6, object(json!({}))).await;
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    cli.ok("indexes create Cart by_owner owner --public");
    let outside = || process.ingress.get("/restate/index/Cart/by_owner");
    let mut live = Events::open(outside()).await;
    assert_eq!(live.next::<Value>().await.unwrap()["hits"], json!([]));
    for (path, body) in
        [("/services/Cart", r#"{"public":false}"#), ("/services/Cart/state/a", r#"{"set":{"owner":"ada"}}"#)]
    {
        let change = process.admin.request(hyper::Method::PATCH, path).header("content-type", "application/json");
        assert_eq!(change.body(body).expect().await.status, 200, "{path}");
    }
    assert_eq!(live.next::<Value>().await, None);
    assert_eq!(outside().expect().await.status, 404);
    assert_eq!(cli.ok("indexes list Cart")["indexes"][0]["public"], false);
    assert_eq!(keys(&cli.ok("indexes find Cart by_owner")), ["a"]);
}

#[tokio::test]
async fn range_of_times_in_any_format_omits_and_counts_other_kinds() {
    let (process, _played) = play(6, object(json!({}))).await;
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    for (key, state) in [
        ("none", json!({ "at": null })),
        ("old", json!({ "at": "2020-03-01 09:30:00+00", "ms": 1_583_055_000_000_u64 })),
        ("new", json!({ "at": "2026-01-01 00:00:00 UTC", "ms": 1_767_225_600_000_u64 })),
        ("below", json!({ "at": 7, "ms": true })),
        ("above", json!({ "at": "soon", "ms": "soon" })),
    ] {
        let change = process.admin.request(hyper::Method::PATCH, &format!("/services/Cart/state/{key}"));
        let change = change.header("content-type", "application/json").body(json!({ "set": state }).to_string());
        assert_eq!(change.expect().await.status, 200);
    }
    for (index, field) in [("by_at", "at:time"), ("by_ms", "ms:millis --counted")] {
        cli.ok(&format!("indexes create Cart {index} {field} --public"));
        let typed = process.ingress.get(&format!("/restate/index/Cart/{index}?gt=-1&lte=1583055000000"));
        assert_eq!(keys(&typed.header("x-abide-typed", "1").ok::<Value>().await), ["old"], "{index}");
        let find = |flags: &str| cli.ok(&format!("indexes find Cart {index} {flags}"));
        for time in ["2026-01-01", "2026-01-01T01:00+0100", "1767225600"] {
            assert_eq!(keys(&find(&format!("--gte {time}"))), ["new"], "{index} {time}");
        }
        assert_eq!(keys(&find("")), ["none", "below", "old", "new", "above"]);
        let earlier = "--lt 2026-01-01 --desc --limit 1";
        let first = find(earlier);
        assert_eq!(keys(&first), ["old"]);
        assert_eq!(keys(&find(&format!("{earlier} --after {}", first["next"].as_str().unwrap()))), ["none"]);
        let counted = cli.ok(&format!("indexes count Cart {index} --gt null"));
        assert_eq!(counted, json!({ "count": 2, "exact": true, "other_kinds": 2 }));
    }
}
