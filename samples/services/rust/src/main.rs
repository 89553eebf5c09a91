//! Cashback and parcel services that use only the Restate SDK.

use restate_sdk::context::RequestTarget;
use restate_sdk::prelude::*;

/// A customer's spending, keyed by name.
struct Cashback;

#[object]
impl Cashback {
    /// Records a purchase and returns the total spent.
    #[handler]
    async fn spend(&self, ctx: ObjectContext<'_>, amount: i64) -> HandlerResult<i64> {
        let spent = ctx.get::<i64>("spent").await?.unwrap_or(0) + amount;
        ctx.set("spent", spent);
        Ok(spent)
    }

    /// Pays a tenth of the total into the customer's account in the bank sample. Returns the new balance.
    #[handler(name = "payOut")]
    async fn pay_out(&self, ctx: ObjectContext<'_>) -> HandlerResult<i64> {
        let spent = ctx.get::<i64>("spent").await?.unwrap_or(0);
        if spent < 10 {
            return Err(TerminalError::new_with_code(409, "nothing to pay out").into());
        }
        ctx.set("spent", spent % 10);
        let account = RequestTarget::object("Account", ctx.key(), "deposit");
        Ok(ctx.request::<Json<i64>, Json<i64>>(account, Json(spent / 10)).call().await?.into_inner())
    }
}

struct Parcel;

#[service]
impl Parcel {
    /// Ships a parcel in three durable steps.
    #[handler]
    async fn ship(&self, ctx: Context<'_>, what: String) -> HandlerResult<String> {
        let packed = ctx.run(|| async { Ok(format!("{what} in a box")) }).name("pack").await?;
        let labelled = ctx.run(|| async { Ok(format!("{packed} with a label")) }).name("label").await?;
        Ok(ctx.run(|| async { Ok(format!("{labelled}, gone")) }).name("hand over").await?)
    }
}

#[tokio::main]
async fn main() {
    let port = std::env::var("PORT").unwrap_or_else(|_| "9082".to_owned());
    let address = format!("0.0.0.0:{port}").parse().expect("PORT is a number");
    HttpServer::new(Endpoint::builder().bind(Cashback).bind(Parcel).build()).listen_and_serve(address).await;
}
