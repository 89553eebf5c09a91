//! An operator turns encryption on, rotates the key and restores.

use std::fs;
use std::process::Command;

use e2e::Cli;
use serde_json::json;
use test_s3::TestS3;

use super::{ABIDE, ACCOUNTS, OPENING, balances, open_accounts, until_cluster, vault};
use crate::app;

const KEY: &str = "ABIDE_SNAPSHOT__KEY";

#[tokio::test(flavor = "multi_thread")]
async fn backups_encrypted_and_rotated_restore_only_with_the_new_key() {
    let s3 = TestS3::start();
    let plain = s3.location("plain");
    let sealed = s3.location("sealed");
    let mut program = vault(&plain);
    let [old, new, on_node, copy] =
        ["old", "new", "on-node", "copy"].map(|name| program.path(name).display().to_string());
    let data = program.data().display().to_string();
    let process = program.start();
    let (admin, ingress) = (process.admin.clone(), process.ingress.clone());
    let offline = |key: &str| {
        Cli::at(ABIDE, &admin, &ingress)
            .env("ABIDE_SNAPSHOT__ACCESS_KEY_ID", test_s3::ACCESS_KEY_ID)
            .env("ABIDE_SNAPSHOT__SECRET_ACCESS_KEY", test_s3::SECRET_ACCESS_KEY)
            .env(KEY, key)
    };
    let refusal = |key: &str, line: &str| offline(key).run(line).document["error"]["code"].clone();
    open_accounts(&process.ingress).await;
    Cli::new(ABIDE, &process).ok("snapshot create");
    process.kill();

    let [old_text, new_text] = [&old, &new].map(|file| {
        offline("").ok(&format!("snapshot new-key {file}"));
        fs::read_to_string(file).unwrap()
    });
    let secrets = [&old_text, &new_text].map(|text| text.lines().last().unwrap());
    assert_eq!(refusal(&old, &format!("snapshot list --from {plain}")), "SN033");
    program.set_env(KEY, secrets[0]);
    let refused = program.run().stderr;
    assert!(refused.contains("looks like a key") && !refused.contains(secrets[0]), "{refused}");

    fs::write(&on_node, &old_text).unwrap();
    program.set_env(KEY, &on_node);
    program.set_env("ABIDE_SNAPSHOT__TO", &sealed);
    let process = program.start();
    let cli = Cli::new(ABIDE, &process);
    cli.ok("snapshot create");
    until_cluster(&process, "encryption", |cluster| cluster.backups.encrypted).await;
    offline(&old).ok(&format!("snapshot rotate-key --store {sealed} --new-key {new}"));
    let failed = cli.run("snapshot create").document.to_string();
    assert!(failed.contains("SN032"), "{failed}");
    fs::write(&on_node, &new_text).unwrap();
    let saved = cli.ok("snapshot create");
    let id = saved["snapshots"][0]["id"].as_str().unwrap();
    cli.ok(&format!("snapshot verify {id}"));
    offline(&new).ok(&format!("snapshot verify {id} --from {sealed}"));
    let printed = process.said() + &failed;
    assert!(secrets.iter().all(|secret| !printed.contains(secret)));
    process.kill();

    assert_eq!(refusal("", &format!("snapshot create --data {data} --to {sealed}")), "SN031");
    offline(&new).ok(&format!("snapshot create --data {data} --to {copy}"));
    for (key, code) in [("", 2), (&new, 0)] {
        let checked = Command::new(app("vault")).args(["--check", &copy]).env(KEY, key).output().unwrap();
        assert_eq!(checked.status.code(), Some(code), "{checked:?}");
    }

    fs::remove_dir_all(&data).unwrap();
    let restore = format!("cluster restore --from {sealed} --data {data}");
    assert_eq!(refusal("", &restore), "SN031");
    assert_eq!(refusal(&old, &restore), "SN032");
    assert_eq!(offline(&new).ok(&restore)["partitions"][0]["passed_over"], json!([]));
    assert_eq!(balances(&program.start().ingress).await, vec![OPENING; ACCOUNTS as usize]);
}
