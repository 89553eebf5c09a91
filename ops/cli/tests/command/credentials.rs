//! Tokens from flags, variables, files and `abide login`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use crate::fake::{CommandOutput, FakeServer};

const LIST: [&str; 2] = ["services", "list"];

fn server() -> FakeServer {
    let whoami = r#"{"identity":{"name":"ci","role":"view"},"open":false,"warnings":[]}"#;
    FakeServer::start(&[("GET /whoami", 200, whoami), ("GET /services", 200, r#"{"services":[]}"#)])
}

/// Runs a command and returns the token of its last request.
fn sent(fake: &FakeServer, command: &mut Command) -> String {
    let ran = CommandOutput::of(command);
    assert_eq!(ran.code, 0, "{ran:?}");
    fake.requests().pop().unwrap().token.unwrap_or_default()
}

#[test]
fn token_from_a_flag_overrides_the_variables() {
    let fake = server();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "\u{feff}file\r\n").unwrap();
    let list = |variable| {
        let mut command = fake.command(&LIST);
        command.env("ABIDE_TOKEN", variable).env("ABIDE_TOKEN_FILE", file.path());
        command
    };
    assert_eq!(sent(&fake, &mut list("\"variable\"\r")), "variable");
    assert_eq!(sent(&fake, &mut list("")), "file");
    assert_eq!(sent(&fake, list("variable").args(["--token", "flag"])), "flag");
    assert_eq!(sent(&fake, list("variable").arg("--token-file").arg(file.path())), "file");

    let ran = CommandOutput::of(&mut list("secret\nsecret"));
    assert!(ran.code == 2 && ran.err.contains("ABIDE_TOKEN") && !ran.err.contains("secret"), "{ran:?}");
}

#[test]
fn token_file_may_be_read_by_its_group_but_not_by_others() {
    let fake = server();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "mounted\n").unwrap();
    let list = |mode| {
        fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
        let mut command = fake.command(&LIST);
        command.arg("--token-file").arg(file.path());
        command
    };
    assert_eq!(sent(&fake, &mut list(0o440)), "mounted");
    for mode in [0o444, 0o660] {
        let ran = CommandOutput::of(&mut list(mode));
        assert!(ran.code == 2 && ran.err.contains("chmod 600"), "{ran:?}");
    }
}

#[test]
fn variables_lose_their_comments() {
    let fake = server();
    let mut command = fake.command(&LIST);
    command.env("ABIDE_ADMIN", format!("\"{}\" # staging, for now", fake.addr));
    assert_eq!(sent(&fake, command.env("ABIDE_TOKEN", "secret # of the CI job")), "secret");
}

#[test]
fn stored_token_reaches_only_its_own_address() {
    let own = server();
    let other = server();
    let home = tempfile::tempdir().unwrap();
    let run = |fake: &FakeServer, args: &[&str]| sent(fake, fake.command(args).env("HOME", home.path()));
    let stored = home.path().join(".config/abide/credentials.json");
    let refusing = FakeServer::start(&[("", 401, "")]);
    let ran = CommandOutput::of(refusing.command(&["login", "--token", "wrong"]).env("HOME", home.path()));
    assert!(ran.code == 1 && !stored.exists(), "{ran:?}");

    run(&own, &["login", "--token", "secret"]);
    assert_eq!(fs::metadata(&stored).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!([run(&own, &LIST), run(&other, &LIST)], ["secret", ""]);
    run(&other, &["logout"]);
    assert_eq!(run(&own, &LIST), "secret");
    run(&own, &["logout"]);
    assert_eq!(run(&own, &LIST), "");
}
