//! Members over HTTP.

use super::*;

const ROOM: &str = "/Board/a/viewers";
const SECRET: &str = "0123456789abcdef";

fn join(secret: &str, value: u32) -> Json {
    json!([{ "id": "1", "join": ROOM, "secret": secret, "value": value }])
}

async fn join_as(site: &Site, token: &str) -> EventReader {
    site.subscribe(&[("authorization", &format!("Bearer {token}"))], join(SECRET, 0)).await
}

async fn set(site: &Site, token: &str, secret: &str, sequence: u64, value: Json) -> u16 {
    let body = json!({ "join": ROOM, "secret": secret, "sequence": sequence, "value": value });
    site.ingress.request_as(token, "POST /restate/live/set", &body.to_string()).await.status
}

async fn end_of(room: &mut EventReader) -> Json {
    loop {
        let event = room.next().await.unwrap();
        if event.name == "error" {
            return event.data;
        }
    }
}

#[tokio::test]
async fn member_gets_the_whole_list_once_the_leader_is_settled_and_then_single_changes() {
    let site = Site::open().await;
    let mut first = site.subscribe(&[], join(SECRET, 1)).await;
    let mut listed = first.data().await;
    if listed["isWhole"] == false {
        let partial = std::mem::replace(&mut listed, first.data().await);
        assert_eq!(partial["changed"], listed["changed"]);
    }
    let own = json!({ "id": listed["me"], "info": "guest", "value": 1 });
    assert_eq!(listed, json!({ "id": "1", "me": own["id"], "isWhole": true, "changed": [own], "left": [] }));

    let mut second = site.subscribe(&[], join("another secret, as long", 2)).await;
    let listed = second.data().await;
    assert_eq!(listed["changed"].as_array().unwrap().len(), 2);
    let change = first.data().await;
    assert_eq!(change["isWhole"], false);
    assert_eq!(change["changed"], json!([{ "id": listed["me"], "info": "guest", "value": 2 }]));

    assert_eq!(set(&site, "", SECRET, 1, json!(3)).await, 204);
    assert_eq!(second.data().await["changed"], json!([{ "id": own["id"], "info": "guest", "value": 3 }]));
}

#[tokio::test]
async fn second_connection_of_a_member_keeps_its_id_and_its_newest_value() {
    let site = Site::open().await;
    let mut first = site.subscribe(&[], join(SECRET, 1)).await;
    let id = first.data().await["me"].take();
    assert_eq!(set(&site, "", SECRET, 1, json!(2)).await, 204);
    while first.data().await["changed"][0]["value"] != 2 {}

    let mut second = site.subscribe(&[], join(SECRET, 1)).await;
    assert_eq!(second.data().await["changed"], json!([{ "id": id, "info": "guest", "value": 2 }]));
    assert_eq!(end_of(&mut first).await["status"], 503);
}

#[tokio::test]
async fn stranger_with_the_secret_of_a_member_cannot_set_its_value() {
    let site = Site::restricted().await;
    let [ada, eve] =
        [site.ingress.token("ada", "invoke", json!({})).await, site.ingress.token("eve", "invoke", json!({})).await];
    let mut room = join_as(&site, &ada).await;
    room.data().await;

    assert_eq!(set(&site, &eve, SECRET, 1, json!(6)).await, 404);
    assert_eq!(set(&site, "", SECRET, 1, json!(6)).await, 401);
    assert_eq!(set(&site, &ada, SECRET, 1, json!(7)).await, 204);
    while room.data().await["changed"][0]["value"] != 7 {}
}

#[tokio::test]
async fn banned_member_is_removed_and_cannot_return() {
    let site = Site::restricted().await;
    let [ada, eve] =
        [site.ingress.token("ada", "invoke", json!({})).await, site.ingress.token("eve", "invoke", json!({})).await];
    let mut banned = join_as(&site, &eve).await;
    let id = banned.data().await["me"].take();
    let mut room = join_as(&site, &ada).await;
    room.data().await;

    site.change("a/ban", r#""eve""#).await;
    assert_eq!(end_of(&mut banned).await["status"], 403);
    let is_gone =
        |event: Json| event["left"] == json!([id]) || event["isWhole"] == true && event["changed"][1].is_null();
    while !is_gone(room.data().await) {}
    assert_eq!(set(&site, &eve, SECRET, 1, json!(6)).await, 404);
    assert_eq!(join_as(&site, &eve).await.data().await["status"], 403);
}

#[tokio::test]
async fn member_of_a_route_leaves_after_its_token_is_revoked_although_it_reads_no_list() {
    let site = Site::restricted().await;
    let token = site.ingress.token("eve", "invoke", json!({})).await;
    let client = site.ingress.service.authenticate_token(&token).await.unwrap().client();
    let mut revoked = client.object::<Board>("a").viewers().join(0).await.unwrap();
    let mut room = join_as(&site, &site.admin).await;
    room.data().await;

    site.ingress.service.0.authenticator.revoke("eve").await.unwrap();
    let is_gone = |event: Json| {
        let is_alone = event["isWhole"] == true && event["changed"][1].is_null();
        is_alone || event["left"] == json!([revoked.id()])
    };
    while !is_gone(room.data().await) {}
    assert_eq!(revoked.next().await.unwrap().unwrap_err().code(), 401);
}

#[tokio::test]
async fn bad_join_names_its_cause() {
    let site = Site::open().await;
    for (subscription, status, cause) in [
        (json!({ "id": "1", "join": ROOM, "value": 1 }), 400, "needs a `secret`"),
        (json!({ "id": "1", "join": ROOM, "secret": "short", "value": 1 }), 400, "16 to 64"),
        (json!({ "id": "1", "join": ROOM, "secret": SECRET, "value": "x".repeat(1_023) }), 413, "1024 bytes"),
        (json!({ "id": "1", "join": "/Board/a/count", "secret": SECRET, "value": 1 }), 400, "option `presence`"),
        (json!({ "id": "1", "watch": ROOM, "value": 1 }), 400, "only `join`"),
    ] {
        let error = site.subscribe(&[], json!([subscription])).await.data().await;
        assert_eq!(error["status"], status, "{error}");
        assert!(error["error"]["message"].as_str().unwrap().contains(cause), "{error}");
    }
}
