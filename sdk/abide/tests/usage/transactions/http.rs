//! The client over HTTP, and an operator's edits, on a real node.

use std::sync::Arc;

use abide::Server;
use abide::client::HttpTransport;
use abide::prelude::*;

use super::unique::{Member, claim};
use super::{Mirror, Purse, assert_domain_errors, assert_part_fails, balances, transfer};
use crate::changed_names::nodes::{request, start};

#[tokio::test]
async fn client_over_http_receives_the_same_results_and_errors_as_in_process() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<Purse>().bind::<Mirror>().bind::<Member>()).await;
    let transport = HttpTransport::new(&node.ingress_url()).unwrap();
    let stranger = Client::new(Arc::new(transport.clone().token("other").unwrap()));
    for client in [Client::new(Arc::new(transport)), node.client()] {
        let keyed = || transfer(&client, 30).idempotency_key("t");
        assert_eq!(Some(keyed().send().await.unwrap().id), keyed().invocation_id());
        assert_eq!(tokio::spawn(keyed().call()).await.unwrap(), Ok((-30, 30)));
        assert_domain_errors(&client).await;
        assert_eq!(balances(&client).await, (-30, 30));

        let read = |client: &Client| client.object::<Purse>("a").balance();
        assert_part_fails(client.transaction((read(&client), read(&client))).await, 1, 400, "same object");
        assert_part_fails(client.transaction((read(&client), read(&stranger))).await, 1, 400, "another caller");
        let missing = client.call_raw("Purse", Some("b"), "missing", &1);
        assert_part_fails(client.transaction((read(&client), missing)).await, 1, 404, "missing");

        assert!(claim(&client, "a", "x").await);
        assert!(!claim(&client, "b", "x").await);
        let taken = client.transaction((read(&client), client.object::<Member>("b").set("x".to_owned()))).await;
        assert_eq!(taken.unwrap_err().taken_field(), Some("email"));
    }
    node.stop().await;
}

#[tokio::test]
async fn error_that_a_flow_passes_on_names_its_part_and_field() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<Purse>().bind::<Mirror>().bind::<Member>()).await;
    let client = node.client();
    assert!(claim(&client, "a", "x").await);
    let response = request(node.ingress(), "POST /Member/b/set_and_pay", r#""x""#).await;
    assert_eq!(response.body["abide_code"], "AB0528", "{}", response.body);
    assert_eq!(response.body["metadata"]["abide.part"], "1");
    assert_eq!(response.body["metadata"]["abide.field"], "email");
    let error = client.object::<Member>("b").set_and_pay("x".to_owned()).await.unwrap_err();
    assert_eq!(error.domain().unwrap().taken_field(), Some("email"));
    node.stop().await;
}

#[tokio::test]
async fn edit_can_clear_a_unique_field_but_not_set_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<Mirror>().bind::<Member>()).await;
    let client = node.client();
    assert!(claim(&client, "a", "x").await);
    for (edit, status) in [(r#"{"set":{"email":"y"}}"#, 422), (r#"{"set":{"email":null}}"#, 200)] {
        let response = request(node.admin(), "PATCH /services/Member/state/a", edit).await;
        assert_eq!(response.status, status, "{}", response.body);
    }
    // The release travels to the partition of the value after the edit.
    let freed = async { while !claim(&client, "b", "x").await {} };
    tokio::time::timeout(super::MINUTE, freed).await.unwrap();
    node.stop().await;
}
