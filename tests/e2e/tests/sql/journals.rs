//! Retained journals, packed into their results and in rows of their own.

use super::*;

#[tokio::test]
async fn journals_of_both_forms_are_listed_and_masked() {
    let program = Program::new(BANK);
    let process = program.start();
    let admin = &process.admin;
    for length in [1, 20_000, 50_000] {
        let send = process.ingress.json("/Meter/m/reject/send", "n".repeat(length)).header("cookie", "s3cret");
        let id = send.expect().await.invocation();
        let sizes = format!("SELECT status, journal_size, journal_commands_size FROM sys_invocation WHERE id = '{id}'");
        until_rows(admin, &sizes, json!([["completed", 4, 3]])).await;
        let entries = format!("SELECT index, invoked_id IS NOT NULL FROM sys_journal WHERE id = '{id}' ORDER BY 1");
        assert_eq!(rows(admin, &entries).await, json!([[0, false], [1, true], [2, false], [3, false]]));
        let input = rows(admin, &format!("SELECT entry_json FROM sys_journal WHERE id = '{id}' AND index = 0")).await;
        let page: Value = admin.get(&format!("/invocations/{id}/journal")).ok().await;
        assert!(input.to_string().contains("cookie"));
        for shown in [input.to_string(), page.to_string()] {
            assert!(!shown.contains("s3cret"), "{shown:.500}");
        }
    }
    until_rows(admin, "SELECT count(*) FROM sys_journal", json!([[12]])).await;
    process.stop();
}
