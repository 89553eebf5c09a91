//! The columns that describe transactions.

use super::*;

#[tokio::test]
async fn transaction_with_a_busy_key_shows_its_parts_and_its_wait() {
    let program = Program::new(BANK);
    let process = program.start();
    let admin = &process.admin;
    let invoke = async |service: &str, handler: &str, body: Value| {
        let path = format!("/services/{service}/handlers/{handler}/invoke");
        admin.json(&path, body).ok::<Value>().await["invocation_id"].take()
    };
    admin.json("/holds/pause", json!({ "service": "Meter", "handler": "trim" })).ok::<Value>().await;
    invoke("Meter", "trim", json!({ "key": "k" })).await;
    // With equal keys, the parts run in the order of their services.
    let mut parts = json!([
        { "service": "Meter", "key": "k", "handler": "fill", "input": "note" },
        { "service": "Account", "key": "k", "handler": "deposit", "input": 1 },
    ]);
    let id = invoke("abide.transaction", "run", json!({ "input": parts })).await;
    let waits = "SELECT later.transaction_id, later.transaction_position, later.target \
                 FROM sys_invocation own JOIN sys_invocation later ON own.prepared_waiting_for_id = later.id";
    until_rows(admin, waits, json!([[id, 0, "Meter/k/fill"]])).await;
    until_rows(admin, "SELECT id FROM sys_invocation WHERE status = 'backing-off'", json!([[id]])).await;

    // The account is empty, so this transaction fails for good. On the same keys, it would wait for the first one.
    parts[0]["key"] = json!("m");
    parts[1]["key"] = json!("m");
    parts[1]["handler"] = json!("withdraw");
    let id = invoke("abide.transaction", "run", json!({ "input": parts })).await;
    let letters =
        "SELECT invocation_id FROM dead_letters WHERE transaction_parts LIKE '%Account/m/withdraw%Meter/m/fill%'";
    until_rows(admin, letters, json!([[id]])).await;
}
