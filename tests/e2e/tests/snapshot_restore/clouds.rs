//! A continuous, encrypted backup in Google Cloud Storage. Azure uses the same adapter.

use std::fs;
use std::process::Command;

use e2e::{Cli, Program};
use test_gcs::TestGcs;

use super::continuous::until_restorable;
use super::{ABIDE, ACCOUNTS, OPENING, balances, offline, open_accounts};
use crate::app;

const KEY: &str = "ABIDE_SNAPSHOT__KEY";
/// Without this variable, a process would ask the machine's metadata service for credentials.
const TOKEN: &str = "GOOGLE_BEARER_TOKEN";

#[tokio::test(flavor = "multi_thread")]
async fn node_backed_up_to_google_returns_on_a_host_without_authorities() {
    let gcs = TestGcs::start();
    let place = gcs.location("abide");
    let program = Program::new(app("vault")).env("ABIDE_PARTITIONS", "2").env(TOKEN, test_gcs::TOKEN);
    let program = program.env("SSL_CERT_FILE", "/nonexistent").env("SSL_CERT_DIR", "/nonexistent");
    let key = program.path("backup.key").display().to_string();
    assert_eq!(offline(&["snapshot", "new-key", &key]).0, 0);
    let program = program.env("ABIDE_SNAPSHOT__TO", &place).env("ABIDE_SNAPSHOT__WINDOW", "1d").env(KEY, &key);

    let process = program.start();
    let cli = Cli::at(ABIDE, &process.admin, &process.ingress).env(TOKEN, test_gcs::TOKEN).env(KEY, &key);
    until_restorable(&process.admin).await;
    open_accounts(&process.ingress).await;
    until_restorable(&process.admin).await;
    process.kill();

    let mut check = Command::new(app("vault"));
    let checked = check.args(["--check", &place]).env(TOKEN, test_gcs::TOKEN).env(KEY, &key).output().unwrap();
    assert!(checked.status.success(), "{checked:?}");

    fs::remove_dir_all(program.data()).unwrap();
    cli.ok(&format!("cluster restore --from {place} --data {}", program.data().display()));
    assert_eq!(balances(&program.start().ingress).await, vec![OPENING; ACCOUNTS as usize]);
}

#[test]
fn location_with_a_signature_is_refused_without_quoting_it() {
    let (code, document, stderr) = offline(&["snapshot", "list", "--from", "az://backups?sv=2022-11-02&sig=hunter2"]);
    let printed = format!("{document} {stderr}");
    assert_eq!(code, 2, "{printed}");
    assert!(printed.contains("AZURE_STORAGE_SAS_TOKEN") && !printed.contains("hunter2"), "{printed}");
}
