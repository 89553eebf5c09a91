//! The manual's example of a Rust client that calls services in other languages.

use std::error::Error;
use std::sync::Arc;

use abide::Client;
use abide::client::HttpTransport;

use super::*;

// ANCHOR: call
async fn remind(ingress_url: &str) -> Result<Vec<String>, Box<dyn Error>> {
    let client = Client::new(Arc::new(HttpTransport::new(ingress_url)?));
    client.call_raw("Basket", Some("b1"), "add", &"lamp").idempotency_key("lamp-1").await?;
    let request = json!({ "basket": "b1", "times": 1, "pause": 0 });
    let mails = client.call_raw("Reminder", None, "remind", &request).await?;
    Ok(serde_json::from_value(mails)?)
}
// ANCHOR_END: call

#[tokio::test]
async fn untyped_requests_reach_python_and_typescript() {
    let (Some(basket), Some(reminder)) = (python(free_port()), typescript(free_port(), 60_000)) else { return };
    let program = Program::new(app("bank"));
    let process = program.start();
    register(&process.admin, &basket).await;
    register(&process.admin, &reminder).await;
    assert_eq!(remind(process.ingress.base()).await.unwrap(), ["1: lamp"]);
}
