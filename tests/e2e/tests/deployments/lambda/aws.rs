//! A stand-in for AWS on loopback: AWS's Lambda emulator, behind a gateway that adds STS and refusals.

use std::collections::VecDeque;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use e2e::cluster::Plan;
use e2e::{Http, Program, free_port, wait};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use crate::app;
use crate::deployments::{Mode, Sdk, Service, installed, start};

pub(super) const NODE_KEY: &str = "dummy-node-key";
pub(super) const ROLE_KEY: &str = "dummy-role-key";
const NODE_SECRET: &str = "dummy-node-secret";
const ROLE_SECRET: &str = "dummy-role-secret";
const ROLE_TOKEN: &str = "dummy-role-token";
pub(super) const CREDENTIALS: [&str; 5] = [NODE_KEY, NODE_SECRET, ROLE_KEY, ROLE_SECRET, ROLE_TOKEN];

#[derive(Default)]
pub(super) struct Traffic {
    /// The `authorization` header of each request to Lambda.
    pub(super) invocations: Vec<String>,
    /// The form of each request to STS.
    pub(super) assumed: Vec<String>,
    /// The statuses for the next requests to Lambda.
    pub(super) refusals: VecDeque<StatusCode>,
    /// Delays the next request to Lambda until the sender is dropped.
    pub(super) delay: Option<oneshot::Receiver<()>>,
}

#[derive(Default)]
struct Gateway {
    traffic: Mutex<Traffic>,
    /// Locked during an invocation, because the emulator runs only one at a time.
    emulator: tokio::sync::Mutex<Option<Service>>,
}

pub(super) struct LocalAws {
    url: String,
    gateway: Arc<Gateway>,
}

impl LocalAws {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind(("127.0.0.1", free_port())).await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let gateway = Arc::new(Gateway::default());
        let router = Router::new()
            .route("/", post(assume_role))
            .route("/2015-03-31/functions/{arn}/invocations", post(invoke))
            .layer(DefaultBodyLimit::max(6 << 20))
            .with_state(Arc::clone(&gateway));
        tokio::spawn(axum::serve(listener, router).into_future());
        Self { url, gateway }
    }

    pub(super) fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.gateway.traffic.lock().unwrap()
    }

    /// Returns the variables with which a node knows only this stand-in, whatever the developer's own AWS settings are.
    fn environment(&self) -> [(&str, &str); 10] {
        [
            ("AWS_ACCESS_KEY_ID", NODE_KEY),
            ("AWS_SECRET_ACCESS_KEY", NODE_SECRET),
            ("AWS_SESSION_TOKEN", ""),
            ("AWS_ENDPOINT_URL", &self.url),
            ("AWS_ENDPOINT_URL_LAMBDA", &self.url),
            ("AWS_ENDPOINT_URL_STS", &self.url),
            ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "false"),
            ("AWS_CONFIG_FILE", "/dev/null"),
            ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]
    }

    pub(super) fn program(&self) -> Program {
        self.environment()
            .into_iter()
            .fold(Program::new(app("bank")), |program, (name, value)| program.env(name, value))
    }

    pub(super) fn plan(&self) -> Plan {
        self.environment().into_iter().fold(Plan::new(app("bank")), |plan, (name, value)| plan.env(name, value))
    }

    /// Replaces the code of all functions by the probe of `sdk`. Returns the name of its service.
    pub(super) async fn deploy(&self, sdk: Sdk, mode: &Mode, identity: &str) -> Option<String> {
        let name = format!("{sdk:?}{}", mode.name);
        let port = free_port();
        let mut command = Command::new(installed("python", ".venv/bin/aws-lambda-rie")?.1);
        command.args(["--runtime-interface-emulator-address", &format!("127.0.0.1:{port}")]);
        command.args(["--runtime-api-address", &format!("127.0.0.1:{}", free_port())]);
        command.env_clear().current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("services"));
        if sdk == Sdk::Python {
            command.arg(installed("python", ".venv/bin/python")?.1).args(["-B", "-m", "awslambdaric", "probe.app"]);
        } else {
            let (folder, node) = installed("typescript", "node_modules/.bin/node")?;
            command.arg(node).arg("probe.cjs").env("NODE_PATH", folder.join("node_modules"));
        }
        command.envs([("AWS_ACCESS_KEY_ID", "dummy"), ("AWS_SECRET_ACCESS_KEY", "dummy")]);
        command.env("AWS_ENDPOINT_URL", &self.url).env("AWS_EC2_METADATA_DISABLED", "true");
        command.env("NAME", &name).env("IDENTITY", identity).env("INACTIVITY_MS", mode.inactivity_ms.to_string());
        command.env("LAZY", if mode.lazy_state { "1" } else { "0" });
        *self.gateway.emulator.lock().await = Some(start(command, port));
        wait::until("the emulator listens", || async {
            TcpStream::connect(("127.0.0.1", port)).await.map(drop).map_err(|error| error.to_string())
        })
        .await;
        Some(name)
    }
}

async fn invoke(State(gateway): State<Arc<Gateway>>, headers: HeaderMap, event: Bytes) -> Response {
    let refusal = {
        let mut traffic = gateway.traffic.lock().unwrap();
        traffic.invocations.push(headers["authorization"].to_str().unwrap().to_owned());
        traffic.refusals.pop_front()
    };
    if let Some(status) = refusal {
        // AWS repeats the session token in an error about a signature.
        let body = format!(r#"{{"message": "refused {ROLE_KEY} with {ROLE_TOKEN}"}}"#);
        return (status, [("retry-after", "1"), ("x-amzn-errortype", "SomeException")], body).into_response();
    }
    let delay = gateway.traffic.lock().unwrap().delay.take();
    if let Some(delay) = delay {
        let _ = delay.await;
    }
    // A function runs to its end, even if the node disconnects.
    let run = tokio::spawn(async move {
        let emulator = gateway.emulator.lock().await;
        let http = Http::new(emulator.as_ref().unwrap().uri.clone());
        http.post("/2015-03-31/functions/function/invocations").body(event).expect().await.body
    });
    run.await.unwrap().into_response()
}

async fn assume_role(State(gateway): State<Arc<Gateway>>, form: String) -> String {
    gateway.traffic.lock().unwrap().assumed.push(form);
    format!(
        "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>{ROLE_KEY}</AccessKeyId>\
         <SecretAccessKey>{ROLE_SECRET}</SecretAccessKey><SessionToken>{ROLE_TOKEN}</SessionToken>\
         <Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>"
    )
}
