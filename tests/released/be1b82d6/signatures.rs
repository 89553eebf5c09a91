//! The added methods and traits. This file stops compiling when one is removed or changes its type.

use abide::prelude::*;
use abide::{LogWriter, RetryPolicy, StepError, TypedQuery};
use uuid::Uuid;

use super::objects::Parcel;

async fn flow(cx: &Flow, path: String, policy: RetryPolicy) {
    let _: Result<String, Terminal> = cx.run_blocking("load", move || Ok(std::fs::read_to_string(path)?)).await;
    let action = || -> Result<u32, StepError> { Ok(1) };
    let _: Result<u32, Terminal> = cx.run_blocking("count", action).retry(policy).await;
}

fn traits(writer: LogWriter<String>, id: InvocationId) {
    fn is_shareable(_: impl Clone + Send + Sync + 'static) {}
    fn is_stored_value(_: impl Serialize + serde::de::DeserializeOwned + schemars::JsonSchema) {}
    is_shareable(writer);
    is_stored_value(id);
}

fn indexes(label: Uuid) {
    let _: TypedQuery<(Uuid,)> = Parcel::by_label();
    let _ = Parcel::by_label().eq(label);
}
