//! The desk's finance report in Postgres.

use e2e::Program;
use e2e::postgres::TestPostgres;
use serde_json::json;

use super::tab::User;
use crate::app;

const REPORT: &str = include_str!("../../../../samples/src/desk/finance.sql");

#[tokio::test]
async fn finance_report_lists_a_refund_until_its_customer_is_erased() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let program = Program::new(app("desk")).env("DATABASE_URL", postgres.url());
    let process = program.start();
    let node = &process.ingress;
    let ada = User::sign_in(node, "Ada", "customer").await;
    let path = |handler: &str| format!("/Customer/{}/{handler}", ada.subject);

    let register = node.json(&path("register"), json!({ "name": "Ada", "email": "ada@example.com" }));
    assert_eq!(ada.sign(register).expect().await.status, 200);
    ada.sign(node.json(&path("open"), json!({ "subject": "Lamp", "text": "a refund of $40" }))).ok::<String>().await;
    postgres.wait_for(REPORT, &["Ada|1|1|4000|0"]).await;
    let first_message = "SELECT value ->> 'text' FROM abide.ticket_messages WHERE entry_index = 0";
    postgres.wait_for(first_message, &["a refund of $40"]).await;

    assert_eq!(ada.sign(node.post(&path("erase"))).expect().await.status, 200);
    for table in ["customer_state", "ticket_state", "ticket_state_entries"] {
        postgres.wait_for(&format!("TABLE abide.{table}"), &[]).await;
    }
}
