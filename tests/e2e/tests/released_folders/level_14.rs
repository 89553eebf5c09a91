//! The content that the archives of `ce7490c0` added. Those of later releases have it too.

use std::process::Command;

use e2e::http::call_once;
use e2e::{Process, Program, transactions, wait};
use hyper::Method;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::level_13::{changed_accounts, changes_after, check_desk, check_index_and_results};
use super::{check_content, check_transactions, is_before_20_december_2036, notes, unpack};
use crate::app;

const ACCOUNTS: usize = 55;
const KEY_VARIABLE: &str = "ABIDE_SNAPSHOT__KEY";

fn note(program: &Program, name: &str) -> String {
    notes(program)[name].as_str().unwrap().to_owned()
}

async fn balance(process: &Process, key: &str) -> i64 {
    process.ingress.get(&format!("/Account/{key}/balance")).ok().await
}

async fn assert_balances(process: &Process, expected: &[(&str, i64)]) {
    for &(key, amount) in expected {
        assert_eq!(balance(process, key).await, amount, "{key}");
    }
}

async fn wait_for_balance(process: &Process, key: &str, expected: i64) {
    wait::until(&format!("{key} has {expected}"), || async {
        let found = balance(process, key).await;
        if found == expected { Ok(()) } else { Err(found) }
    })
    .await;
}

async fn wait_for_targets(process: &Process, status: &str, expected: &[&str]) {
    wait::until(&format!("exactly {expected:?} are {status}"), || async {
        let page: Value = process.admin.get(&format!("/invocations?filter=status%3D{status}")).ok().await;
        let invocations = page["invocations"].as_array().unwrap();
        let mut targets: Vec<_> = invocations.iter().map(|found| found["target"].as_str().unwrap()).collect();
        targets.sort_unstable();
        if targets == expected { Ok(()) } else { Err(page) }
    })
    .await;
}

/// Ends the pause and waits for the work in flight, so the balances are stable afterwards.
pub(super) async fn check_additions(process: &Process) {
    wait_for_balance(process, "busy", 260).await;
    assert_balances(process, &[("gone", 0), ("w1", 70), ("w2", 30), ("held", 5)]).await;
    let listed: Value = process.admin.get("/holds").ok().await;
    assert_eq!(listed["holds"].as_array().unwrap().len(), 1, "{listed}");
    for (field, expected) in [("service", "Account"), ("key", "held"), ("handler", "pay_out"), ("reason", "audit")] {
        assert_eq!(listed["holds"][0][field], expected, "{listed}");
    }
    assert_eq!(process.ingress.json("/Account/held/pay_out", 1).expect().await.status, 503);

    process.admin.json("/holds/resume", json!({ "service": "Account", "key": "held" })).ok::<Value>().await;
    // The stored transaction must commit first, because the repeated request would replace a lost one.
    wait_for_balance(process, "held", 46).await;
    let nodes = std::slice::from_ref(&process.ingress);
    let results: [i64; 2] = call_once(nodes, transactions::RUN, transactions::transfer("t2", "held", 40), "held").await;
    assert_eq!(results, [60, 46]);
    assert_balances(process, &[("t2", 60), ("held", 46)]).await;
    check_index_and_results(process, ACCOUNTS).await;
}

pub(super) async fn check_feed_continues(program: &Program, process: &Process) {
    assert_eq!(changed_accounts(process, None).await.len(), ACCOUNTS);
    let changed = changes_after(process, &note(program, "feed")).await;
    assert_eq!(changed, ["busy", "held", "k1", "k2", "k3", "k5", "k7", "t2"]);
}

fn message_text(number: u8) -> String {
    let hash: String = digest(&SHA256, &[number]).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    let repeats = [1, 10, 40, 2_500][usize::from(number % 4)];
    format!("message {number} {hash} grüße ").repeat(repeats)
}

async fn check_chat(process: &Process) {
    let ingress = &process.ingress;
    let members: Vec<_> = (0..60).map(|number| format!("member number {number:03} of the large room")).collect();
    assert_eq!(ingress.get("/Room/early/members").ok::<Vec<String>>().await, members[..30]);
    assert_eq!(ingress.get("/Room/large/members").ok::<Vec<String>>().await, members);
    let messages: Vec<Value> = ingress.get("/Room/lobby/said").ok().await;
    assert_eq!(messages.len(), 24);
    for (number, message) in (0..).zip(&messages) {
        assert!(message["text"] == message_text(number), "message {number} differs");
    }

    let say = async |number: u8| {
        let message = json!({ "from": "ada", "text": message_text(number) });
        ingress.json("/Room/lobby/say", message).key(format!("say{number}")).ok::<u64>().await
    };
    if is_before_20_december_2036() {
        assert_eq!(say(3).await, 4);
        assert_eq!(say(23).await, 24);
    }
    assert_eq!(say(24).await, 25);
    assert_eq!(ingress.json("/Room/early/join", "new").ok::<u64>().await, 31);
}

async fn check_chat_folder(release: &str) {
    check_chat(&unpack(&format!("{release}-chat"), app("chat")).env("CHAT_PAGE", "127.0.0.1:0").start()).await;
}

async fn order_fields(process: &Process, key: &str) -> Value {
    let mut state: Value = process.admin.get(&format!("/services/Order/state/{key}")).ok().await;
    state["fields"].take()
}

async fn check_flows(release: &str) {
    let program = unpack(&format!("{release}-flows"), app("trouble"));
    let process = program.start();
    let Process { ingress, admin, .. } = &process;
    assert_eq!(ingress.get("/restate/invocation/Checkout/pay/pay/attach").ok::<String>().await, "paid 30");
    wait_for_targets(&process, "paused", &["Mail/newsletter"]).await;
    let mail = format!("/invocations/{}", note(&program, "mail"));
    wait::until("the retried step shows its failure", || async {
        let details = admin.get(&mail).expect().await.text();
        if details.contains("no mail for ada@example.com") { Ok(()) } else { Err(details) }
    })
    .await;

    let resolved = admin.json(&note(&program, "awakeable"), json!({ "value": "Ada" })).expect().await;
    assert!((200..300).contains(&resolved.status), "{resolved:?}");
    let chain = format!("/restate/invocation/{}/attach", note(&program, "chain"));
    assert_eq!(ingress.get(&chain).ok::<Vec<String>>().await, ["Ada"]);

    // The status does not matter, because the audit also ends by itself once its sleep is due.
    admin.request(Method::PATCH, &format!("/invocations/{}/cancel", note(&program, "audit"))).expect().await;
    assert_eq!(ingress.json("/Order/o3/add", "new").ok::<u64>().await, 4);
    assert_eq!(order_fields(&process, "o3").await["items"], json!(["lamp", "chair", "rug", "new"]));
}

async fn check_timers(release: &str) {
    let process = unpack(&format!("{release}-timers"), app("timers")).start();
    for key in ["fires0", "fires1"] {
        let order = wait::until(&format!("{key} is closed"), || async {
            let order = order_fields(&process, key).await;
            if order["stage"] == "closed" { Ok(order) } else { Err(order) }
        })
        .await;
        assert_eq!(order["version"], 1);
        assert_eq!(order["lines"].as_array().unwrap().len(), 20);
    }
    wait_for_targets(&process, "scheduled", &[]).await;

    process.admin.json("/holds/resume", json!({ "service": "Order" })).ok::<Value>().await;
    wait_for_targets(&process, "scheduled", &["Order/moved0/close", "Order/moved1/close"]).await;
    for key in ["moved0", "moved1"] {
        // A stored timer that was still in the mailbox would run before this call.
        let filled = process.ingress.json(&format!("/Order/{key}/fill"), [1, 21]).expect().await;
        assert_eq!(filled.status, 200, "{filled:?}");
        let order = order_fields(&process, key).await;
        assert_eq!(order["stage"], "open");
        assert_eq!(order["version"], 2);
    }
}

/// Returns the command `abide` in the folder of the unpacked backup, with its key. Splits `line` at spaces.
fn backup_command(program: &Program, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_e2e-abide"));
    command.args(line.split_whitespace());
    command.current_dir(program.path(""));
    command.env(KEY_VARIABLE, "backup/test-only.key");
    command
}

fn run_on_backup(program: &Program, line: &str) -> String {
    let output = backup_command(program, line).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn unpack_backup(release: &str, sample: &str) -> Program {
    unpack(&format!("{release}-backup"), app(sample))
}

/// Returns the id of the cluster that wrote the bank's backup, which is the name of its folder.
fn bank_cluster_id(program: &Program) -> String {
    let entries = std::fs::read_dir(program.path("backup/bank")).unwrap();
    let mut names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.find(|name| name.starts_with("cl_")).unwrap()
}

fn restore(release: &str, sample: &str, flags: &str) -> Process {
    let program = unpack_backup(release, sample).env("CHAT_PAGE", "127.0.0.1:0");
    run_on_backup(&program, &format!("cluster restore --from backup/{sample} --data data {flags}"));
    program.start()
}

async fn check_restored_bank(release: &str, flags: &str) {
    let process = restore(release, "bank", flags);
    check_additions(&process).await;
    check_content(&process).await;
    check_transactions(&process).await;
}

async fn check_restored_backups(release: &str) {
    check_restored_bank(release, "").await;
    check_chat(&restore(release, "chat", "")).await;
}

async fn check_restored_moments(release: &str) {
    let archive = unpack_backup(release, "bank");
    let as_of = |moment: &str| restore(release, "bank", &format!("--as-of {}", note(&archive, moment)));
    assert_balances(&as_of("early"), &[("k9", 1), ("k1", 0)]).await;
    assert_balances(&as_of("late"), &[("k9", 40), ("k1", 10), ("gone", 0)]).await;
}

async fn check_restored_cut(release: &str) {
    let process = restore(release, "bank", "--without-log --undo-erasure all");
    assert_balances(&process, &[("k9", 90), ("k1", 10), ("gone", 9)]).await;
}

fn check_missing_key(release: &str) {
    let program = unpack_backup(release, "bank");
    let mut command = backup_command(&program, "cluster restore --from backup/bank --data data");
    let output = command.env_remove(KEY_VARIABLE).output().unwrap();
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("SN031"), "{output:?}");
}

fn check_replay(release: &str) {
    let program = unpack_backup(release, "bank");
    for sample in ["bank", "chat"] {
        run_on_backup(&program, &format!("snapshot ranges --from backup/{sample} --verify"));
    }
    // The command always contacts a node. This empty one keeps it from reaching a developer's node on the default port.
    let process = program.start();
    let admin = process.admin.base();
    let cluster = bank_cluster_id(&program);
    let line = format!("state history Account k9 --from backup/bank --cluster {cluster} --admin {admin}");
    let history = run_on_backup(&program, &line);
    let words = history.split(|letter: char| !letter.is_alphanumeric() && !"()".contains(letter));
    let calls: Vec<_> = words.filter(|word| word.starts_with("deposit(") || word.starts_with("withdraw(")).collect();
    assert_eq!(calls, ["deposit(1)", "withdraw(1)", "deposit(90)", "withdraw(50)", "deposit(50)"], "{history}");
}

/// Declares a module with the tests of a release's archives.
macro_rules! archives {
    ($module:ident, $commit:literal) => {
        mod $module {
            use super::*;

            const RELEASE: &str = $commit;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn chat_upgraded_keeps_its_compressed_values() {
                check_chat_folder(RELEASE).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn desk_upgraded_keeps_its_owners_erasures_and_unique_values() {
                check_desk(&format!("{RELEASE}-desk")).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn flows_upgraded_continue() {
                check_flows(RELEASE).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn named_timers_upgraded_fire_unless_replaced() {
                check_timers(RELEASE).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn backups_restored_keep_their_content() {
                check_restored_backups(RELEASE).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn backup_restored_into_more_partitions_keeps_its_content() {
                check_restored_bank(RELEASE, "--partitions 16").await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn backup_restored_to_a_moment_repeats_the_later_erasure() {
                check_restored_moments(RELEASE).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn backup_restored_without_its_log_has_the_last_cut() {
                check_restored_cut(RELEASE).await;
            }

            #[test]
            fn backups_replayed_reproduce_their_hashes_and_history() {
                check_replay(RELEASE);
            }

            #[test]
            fn backup_without_its_key_is_refused() {
                check_missing_key(RELEASE);
            }
        }
    };
}

archives!(of_ce7490c0, "ce7490c0");
archives!(of_be1b82d6, "be1b82d6");
archives!(of_1021b54f, "1021b54f");
