//! `abide feeds` and `abide projections`.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use e2e::{Cli, Program, wait};
use serde_json::{Value, json};

use crate::app;

const ABIDE: &str = env!("CARGO_BIN_EXE_e2e-abide");
/// Pages that the test reads. An idle follower prints empty ones forever.
const PAGES_MAX: usize = 8;

#[tokio::test]
async fn feed_commands_create_page_follow_and_drop() {
    let program = Program::new(app("bank"));
    let node = program.start();
    let cli = Cli::new(ABIDE, &node);
    let deposit = |key: &str| node.ingress.json(&format!("/Account/{key}/deposit"), 5).ok::<Value>();
    deposit("ada").await;
    cli.ok("feeds create Account");
    wait::until("the feed is ready", || async {
        let list = cli.ok("feeds list");
        if list["feeds"][0]["status"] == "ready" { Ok(()) } else { Err(list) }
    })
    .await;
    let first = cli.ok("feeds read Account --limit 1");
    assert_eq!(first["changes"][0]["key"], "ada");

    let mut follow = Command::new(ABIDE);
    follow.args(["--json", "--admin", node.admin.base(), "feeds", "read", "Account", "--follow", "--after"]);
    let mut follower = follow.arg(first["next"].as_str().unwrap()).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    let pages = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    // A read that precedes the deposit only advances the position, and yields an empty page.
    let mut pages = pages.take(PAGES_MAX).filter(|page| page["changes"] != json!([]));
    for key in ["bob", "cy"] {
        deposit(key).await;
        let changes = pages.next().unwrap()["changes"].take();
        assert!(changes[0]["key"] == key && changes[1].is_null(), "{changes}");
    }
    follower.kill().unwrap();
    follower.wait().unwrap();

    assert_eq!(cli.ok("projections list"), json!({ "projections": [] }));
    assert_ne!(cli.run("feeds drop Account").code, 0, "it needs a confirmation");
    cli.ok("--yes feeds drop Account");
    assert_ne!(cli.run("feeds read Account").code, 0);
}
