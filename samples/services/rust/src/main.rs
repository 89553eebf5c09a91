//! Services for cashback, points, parcels and orders that use only the Restate SDK.

mod order;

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

/// A customer's loyalty points. The handlers have no steps, so `main` declares them as turns.
struct Points;

#[object]
impl Points {
    /// Returns the new total.
    #[handler]
    async fn add(&self, ctx: ObjectContext<'_>, points: i64) -> HandlerResult<i64> {
        let total = ctx.get::<i64>("total").await?.unwrap_or(0) + points;
        ctx.set("total", total);
        Ok(total)
    }

    #[handler]
    async fn total(&self, ctx: SharedObjectContext<'_>) -> HandlerResult<i64> {
        Ok(ctx.get::<i64>("total").await?.unwrap_or(0))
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
    let host = std::env::var("BIND_IP").unwrap_or_else(|_| "0.0.0.0".to_owned());
    let address = format!("{host}:{port}").parse().expect("BIND_IP is an IP address, and PORT a number");
    // Restate's server ignores this metadata.
    let points = Points.into_service_definition().options(ServiceOptions::new().metadata("abide.turn", "true"));
    let endpoint = Endpoint::builder().bind(Cashback).bind(points).bind(Parcel).bind(order::Order).build();
    HttpServer::new(endpoint).listen_and_serve(address).await;
}
