//! The added methods. This file stops compiling when one is removed or changes its signature.

use std::net::SocketAddr;
use std::sync::Arc;

use abide::client::{
    Accepted, BatchCall, BoxStream, HttpTransport, IndexQuery, OutgoingRequest, QueryCall, TransactionCall,
    TransactionFuture, Watch,
};
use abide::prelude::*;
use abide::service::{Executable, HandlerDescriptor, ServiceDescriptor};
use abide::testing::{CheckReport, OperatorOrder, OrderAnswer, World, WorldBuilder, deploy_at_every_commit};
use abide::{
    AccessOperation, AnyError, EngineError, HitCount, HitPage, IndexRequest, Ingress, KeyPage, Log, LogPage, Map,
    NoError, Postgres, PostgresStep, Registry, RequestOrigin, RouterContext, Sent, Server, StoredOrder,
    TransactionError, Transport, TransportError, TypedQuery,
};
use axum::response::IntoResponse;
use bytes::Bytes;

use crate::deploys::WalletV2;
use crate::objects::{Account, Tier};
use crate::{SECOND, unnamed};

fn access(request: AccessRequest<'_>, query: IndexRequest<'_>) {
    let _: [Option<&str>; 5] = [request.caller(), request.issuer(), query.caller(), query.issuer(), query.scope()];
    let _: Vec<&str> = request.claims().chain(query.claims()).collect();
    let _: [&str; 2] = [request.key(), request.handler()];
    let _: AccessOperation = request.operation();
    let _: [bool; 2] = [request.has_state(), query.has_claim("agent")];
    let _: Option<u32> = query.value::<u32>("field");
}

fn callers(turn: &Turn, read: &Read, flow: &Flow) {
    let _: Vec<&str> = turn.claims().chain(read.claims()).chain(flow.claims()).collect();
    let _: [bool; 3] = [turn.has_claim("agent"), read.has_claim("agent"), flow.has_claim("agent")];
    let _: [RequestOrigin; 3] = [turn.origin(), read.origin(), flow.origin()];
    let _: Option<&str> = read.header("name");
}

fn turn(cx: &Turn, time: Millis) {
    let _: [(); 4] = [cx.delete(), cx.erase(), cx.erase_key::<Account>("a"), cx.erase_prefix::<Account>("a/")];
    let transaction = || cx.transaction(vec![cx.object::<Account>("a").add(1)]);
    let _: [(); 3] = [transaction().send(), transaction().send_after(SECOND), transaction().send_at(time)];
}

async fn flow(cx: &Flow, time: Millis, policy: RetryPolicy) -> Result<(), Terminal> {
    let _: [(); 4] = [cx.delete(), cx.erase(), cx.erase_key::<Account>("a"), cx.erase_prefix::<Account>("a/")];
    let _: bool = cx.changed("gate");
    let () = cx.release(unnamed::<abide::Limit>());
    let _: Result<HitPage<(Tier, i64)>, Terminal> = cx.find(Account::by_tier()).await;
    let _: Result<HitCount, Terminal> = cx.count(Account::by_tier()).await;
    let _: Result<KeyPage, Terminal> = cx.keys::<Account>(None::<String>).await;

    let transaction = || cx.transaction(vec![cx.object::<Account>("a").add(1)]);
    let _: [Sent; 3] = [transaction().send(), transaction().send_after(SECOND), transaction().send_at(time)];
    let started: TransactionFuture<Vec<i64>> = transaction().call();
    let _: Option<&Sent> = started.invocation();
    let _: Vec<i64> = started.await?;
    let _: Vec<i64> = transaction().await.or_terminal()?;

    let step: PostgresStep<'_, _, u32> = cx.transact("insert", unnamed(), async |_connection| Ok(1));
    let _: Result<u32, Terminal> = step.retry(policy).timeout(SECOND).await;
    Ok(())
}

async fn client(client: &Client, time: Millis, priority: Priority) {
    let parts = || (client.object::<Account>("a").add(1), client.object::<Account>("b").close());
    let batch = || -> BatchCall<_> { client.batch(parts()).header("name", "value").priority(priority) };
    let _: (Result<i64, CallError<Terminal>>, Result<(), CallError<NoError>>) = batch().call().await;
    let _: [Vec<Result<Accepted, CallError<AnyError>>>; 3] =
        [batch().send().await, batch().send_after(SECOND).await, batch().send_at(time).await];

    let transaction = || client.transaction(parts()).idempotency_key("key");
    let _: TransactionCall<_, (i64, ())> = transaction();
    let _: Option<InvocationId> = transaction().header("name", "value").priority(priority).invocation_id();
    let _: Result<(i64, ()), TransactionError> = transaction().call().await;
    let _: [Result<Accepted, TransactionError>; 3] =
        [transaction().send().await, transaction().send_after(SECOND).await, transaction().send_at(time).await];

    let query: TypedQuery<(Tier, i64)> = Account::by_tier().scope("tenant").after(String::new());
    let count: QueryCall<HitCount> = client.count(query.eq(&Tier::Gold));
    let _: Watch<HitCount, NoError> = count.watch();
}

fn errors(error: TransactionError, terminal: Terminal) {
    let _: Option<Terminal> = error.domain::<Terminal>();
    let _: [Option<&str>; 2] = [error.taken_field(), terminal.taken_field()];
    let _: &CallError<AnyError> = error.as_call_error();
    let _: &dyn std::error::Error = &error;
    let _ = error.clone().into_response();
    let _: [StepError; 2] = [StepError::retry_in(SECOND, "busy"), StepError::retry_after(Some("1"), "busy")];
}

fn collections(map: &mut Map<String, u32>, log: &mut Log<String>, page: &LogPage<String>) {
    let stored: &StoredOrder<String, u32> = map.stored_order();
    let _: Option<(String, u32)> = stored.iter().chain(stored.range(String::new()..)).next_back();
    let _: Option<String> = map.migrate(None::<String>, |key: u64, value: u32| Some((key.to_string(), value)));
    let _: Option<u64> = log.migrate(0u64, |old: u64| old.to_string());
    let _: u64 = page.epoch_at(0u64);
}

async fn transports(transport: &dyn Transport, http: HttpTransport, requests: fn() -> Vec<OutgoingRequest>) {
    let query = IndexQuery::new("Account", "by_tier");
    let _: Vec<Result<Bytes, TransportError>> = transport.call_batch(requests()).await;
    let _: Vec<Result<Accepted, TransportError>> = transport.send_batch(requests()).await;
    let _: Result<Arc<dyn Transport>, TransportError> = transport.acting_as("ada", &["agent"]);
    let _: Result<Bytes, TransportError> = transport.query_index(query.clone()).await;
    let _: BoxStream<Result<Bytes, TransportError>> = transport.watch_index(query);
    let _: Result<HttpTransport, _> = http.node("http://localhost:8080");
}

fn registry(registry: &Registry, service: &ServiceDescriptor, handler: &HandlerDescriptor) {
    let _: &str = registry.stored_name("Cart");
    let _: Option<Arc<dyn Executable>> = registry.unversioned("Wallet", "pay");
    let _: Vec<&str> = service.names().chain(handler.names()).collect();
    let index: Option<usize> = service.handler_index("pay");
    let _: [bool; 2] = [service.authorizes(index), service.has_authorize()];
    let _ = Registry::builder().clone();
}

fn server() {
    let server = Server::builder().router(|context: &RouterContext| {
        let _: (Client, Ingress, SocketAddr) = (context.client(), context.service(), context.ingress());
        axum::Router::new()
    });
    let _: WorldBuilder = server.project::<Account>(Postgres::from_env("DATABASE_URL").name("accounts")).into_world();
    let _: Postgres = Postgres::new("postgres://localhost/shop").clone();
    let _: Registry = Server::builder().into_registry();
}

async fn world(world: &World, id: InvocationId, service: Arc<dyn Executable>) {
    let mut report: CheckReport = world.check(World::builder().keep::<WalletV2>().keep_with(service)).await;
    let () = report.accept("hidden:Cart.coupon");
    let _: Result<(), EngineError> = world.erase_prefix::<Account>("a/").await;
    let _: Result<OrderAnswer, EngineError> = world.control(id, OperatorOrder::Cancel).await;
    let () = deploy_at_every_commit(World::builder, World::builder, async |_: World| {});
}
