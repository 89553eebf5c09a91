//! Routes that keep the client of a verified caller between requests, as the route of a socket does.

use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

use abide::prelude::*;
use abide::{Client, Ingress};
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;

#[object]
struct Shelf;

#[handlers]
impl Shelf {
    fn owner(&self, cx: &Read) -> Option<String> {
        cx.caller().map(str::to_owned)
    }
}

#[derive(Clone)]
struct Kiosk {
    ingress: Ingress,
    signed_in: Arc<OnceLock<Client>>,
}

async fn sign_in(State(kiosk): State<Kiosk>, headers: HeaderMap) -> axum::response::Result<()> {
    let caller = kiosk.ingress.authenticate(&headers).await?;
    kiosk.signed_in.get_or_init(|| caller.client());
    Ok(())
}

/// Responds with the result of one read by the kept client, or with its error.
async fn look(State(kiosk): State<Kiosk>) -> Result<String, StatusCode> {
    let client = kiosk.signed_in.get().ok_or(StatusCode::CONFLICT)?;
    Ok(match client.object::<Shelf>("first").owner().await {
        Ok(owner) => owner.unwrap_or_default(),
        Err(error) => error.to_string(),
    })
}

pub(crate) fn serve() -> ExitCode {
    let routes = Router::new().route("/sign-in", get(sign_in)).route("/look", get(look));
    let server = abide::Server::builder().bind::<Shelf>();
    server.router(|node| routes.with_state(Kiosk { ingress: node.service(), signed_in: Arc::default() })).serve()
}
