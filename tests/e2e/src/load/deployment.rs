//! A mock deployment with the registers of the application `register`.
//!
//! All handlers but `write` are declared as turns, so turns and journaled invocations share each key.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::netns::Network;
use crate::played::{Attempt, END, Field, Message, OUTPUT, Played, RUN, SET_STATE, message};
use crate::verdict::Whole;
use crate::{Cluster, Http, wait};

pub(super) const SERVICE: &str = "DeployedRegister";
const TURN_OPTION: &str = "abide.turn";

// Field numbers of the service protocol.
const START_STATE: u32 = 4;
const STATE_ENTRY_VALUE: u32 = 2;
const INPUT_VALUE: u32 = 14;
const VALUE_CONTENT: u32 = 1;
const SET_STATE_KEY: u32 = 1;
const SET_STATE_VALUE: u32 = 3;
const RUN_COMPLETION: u32 = 11;

/// Serves until it is dropped.
pub struct RegisterDeployment(JoinHandle<()>);

impl Drop for RegisterDeployment {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl RegisterDeployment {
    pub async fn for_cluster(cluster: &Cluster) -> Self {
        let address = if cluster.network.is_some() { Network::BRIDGE } else { Ipv4Addr::LOCALHOST };
        Self::start(address, &cluster.node(0).admin, &cluster.node(0).ingress).await
    }

    /// Listens on `address`, registers the deployment, and asserts that its handlers run as turns.
    pub async fn start(address: Ipv4Addr, admin: &Http, ingress: &Http) -> Self {
        let mut played = Played::start_at(address, &manifest()).await;
        let registration = admin.json("/deployments", json!({ "uri": played.uri }));
        let deployment = Self(tokio::spawn(async move {
            while let Some(attempt) = played.next_attempt().await {
                tokio::spawn(respond(attempt));
            }
        }));
        wait::until("the deployment is registered", || async {
            let response = registration.clone().expect().await;
            if matches!(response.status, 200 | 201) { Ok(()) } else { Err(response.text()) }
        })
        .await;
        wait::until("a step fails a turn", || async {
            let text = ingress.post(&format!("/{SERVICE}/probe/step")).expect().await.text();
            if text.contains(TURN_OPTION) { Ok(()) } else { Err(text) }
        })
        .await;
        deployment
    }
}

fn manifest() -> Value {
    let turn = |name: &str, kind: &str| json!({ "name": name, "ty": kind, "metadata": { TURN_OPTION: "true" } });
    let handlers = [
        json!({ "name": "write" }),
        turn("increment", "EXCLUSIVE"),
        turn("step", "EXCLUSIVE"),
        turn("read", "SHARED"),
        turn("whole", "SHARED"),
    ];
    let service = json!({ "name": SERVICE, "ty": "VIRTUAL_OBJECT", "handlers": handlers });
    json!({ "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": 5, "services": [service] })
}

async fn respond(mut attempt: Attempt) {
    // The node may be killed while it sends the journal.
    let Some((start, journal)) = attempt.try_journal().await else { return };
    let is_journaled = |code| journal.iter().any(|entry| entry.code == code);
    if is_journaled(OUTPUT) {
        return attempt.say(END, &[]);
    }
    let state = start.all(START_STATE).pop().map(|entry| entry.bytes(STATE_ENTRY_VALUE));
    let mut register: Whole = state.map(|state| serde_json::from_slice(&state).unwrap()).unwrap_or_default();
    match attempt.path.rsplit('/').next().unwrap() {
        "step" => attempt.say(RUN, &[(RUN_COMPLETION, Field::Number(1))]),
        "whole" => return attempt.finish(&json!(register).to_string()),
        "read" => {}
        // The state already includes the change of an earlier attempt.
        _ if is_journaled(SET_STATE) => {}
        handler => {
            change(&mut register, handler, &journal[0]);
            let value = message(&[(VALUE_CONTENT, Field::Text(&json!(register).to_string()))]);
            attempt
                .say(SET_STATE, &[(SET_STATE_KEY, Field::Text("register")), (SET_STATE_VALUE, Field::Bytes(&value))]);
        }
    }
    attempt.finish(&json!({ "value": register.value, "version": register.changes.len() }).to_string());
}

fn change(register: &mut Whole, handler: &str, input: &Message) {
    let input: Value = serde_json::from_slice(&input.all(INPUT_VALUE)[0].bytes(VALUE_CONTENT)).unwrap();
    if handler == "write" {
        register.value = input["value"].as_u64().unwrap();
        register.changes.push(input["operation"].as_u64().unwrap());
    } else {
        register.value += 1;
        register.changes.push(input.as_u64().unwrap());
    }
}
