//! The added methods, variants and fields. This file stops compiling when one is removed or changes its type.

use abide::client::IndexQuery;
use abide::prelude::*;
use abide::testing::FindingKind;
use abide::{HitCount, HitPage, IsolationLevel, Postgres, PostgresStep, Server, ServerBuilder, TypedQuery};

use super::objects::Basket;
use crate::{SECOND, unnamed};

fn turn(cx: &Turn, time: Millis) {
    let () = cx.object::<Basket>("a").remind().set_timer(String::new(), SECOND);
    let () = cx.object::<Basket>("a").remind().set_timer_at("name", time);
    let () = cx.cancel_timer::<Basket>(String::new(), "name");
}

async fn flow(cx: &Flow, time: Millis, level: IsolationLevel) {
    let () = cx.object::<Basket>("a").remind().set_timer("name", SECOND);
    let () = cx.object::<Basket>("a").remind().set_timer_at(String::new(), time);
    let () = cx.cancel_timer::<Basket>("a", "name");

    let step: PostgresStep<'_, _, u32> = cx.transact("insert", unnamed(), async |_connection| Ok(1));
    let _: Result<u32, Terminal> = step.isolation(level).await;
}

fn non_exhaustive_enums() {
    let _ = [IsolationLevel::ReadCommitted, IsolationLevel::RepeatableRead, IsolationLevel::Serializable];
    let _ = FindingKind::Changed;
}

fn traits(level: IsolationLevel, time: Millis) {
    fn is_plain_value(_: impl Copy + Eq + std::fmt::Debug) {}
    fn has_schema(_: impl schemars::JsonSchema) {}
    is_plain_value(level);
    has_schema(time);
}

fn indexes(page: HitPage<u8>, count: HitCount, query: IndexQuery) {
    let _: [bool; 2] = [page.is_unmigrated, count.is_unmigrated];
    let _: Option<String> = query.until;
    let _: TypedQuery<(u32, u32)> = Basket::by_activity().until(String::new());
}

fn errors(error: &CallError<Terminal>) {
    let _: bool = error.is_withheld();
}

fn server(postgres: Postgres) {
    let _: std::io::Result<()> = Server::quarantine_crashes();
    let _: ServerBuilder = Server::builder().release("1.2.3").release(String::new());
    let _: Postgres = postgres.timestamptz("paid_at").date(String::new());
}
