//! Tests how the build script finds the commit.

#![cfg(test)]

#[path = "../build/commit.rs"]
mod commit;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

fn git(root: &Path, args: &str) -> String {
    let mut command = Command::new("git");
    command.env_clear().env("PATH", env::var_os("PATH").unwrap()).current_dir(root);
    command.args(["-c", "user.name=test", "-c", "user.email=test@localhost"]).args(args.split(' '));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn repository() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    git(root.path(), "init --initial-branch main");
    git(root.path(), "commit --allow-empty -m first");
    root
}

fn package(root: &Path, path: &str) -> PathBuf {
    fs::create_dir_all(root.join(path)).unwrap();
    root.join(path)
}

fn assert_fixed(package: &Path, forced: &str, expected: &str) {
    let found = commit::find(package, forced).unwrap().unwrap();
    assert_eq!((found.id.as_str(), found.watched.len()), (expected, 0));
}

#[test]
fn checkout_after_new_commit_changes_a_watched_path() {
    for (setup, tree) in
        [("status", "."), ("pack-refs --all", "."), ("checkout --detach", "."), ("worktree add other", "other")]
    {
        let root = repository();
        git(root.path(), setup);
        let package = package(&root.path().join(tree), "sdk/abide");
        let found = commit::find(&package, "").unwrap().unwrap();
        assert_eq!(found.id, git(&package, "rev-parse --short=7 HEAD"));
        assert!(found.watched.iter().all(|path| path.exists()), "{setup}");

        let content = |path| (fs::read(path).ok(), fs::read_dir(path).map(Iterator::count).ok());
        let before: Vec<_> = found.watched.iter().map(content).collect();
        git(&package, "commit --allow-empty -m second");
        assert_ne!(found.watched.iter().map(content).collect::<Vec<_>>(), before, "{setup}");
    }
}

#[test]
fn override_wins_and_watches_nothing() {
    let root = repository();
    let package = package(root.path(), "sdk/abide");
    assert_fixed(&package, "0123456789abcdef\r\n", "0123456");
    assert_fixed(&package, "v1-dirty", "v1-dirty");
    assert!(commit::find(&package, "two\nlines").is_err());
}

#[test]
fn packaged_crate_ignores_surrounding_repository() {
    let root = repository();
    let package = package(root.path(), "vendor/abide");
    assert!(commit::find(&package, "").unwrap().is_none());
    fs::write(package.join(".cargo_vcs_info.json"), r#"{ "git": { "sha1": "abcdef0123456789" } }"#).unwrap();
    assert_fixed(&package, "", "abcdef0");
}

#[test]
fn git_dependency_uses_checkout_name() {
    let root = tempfile::tempdir().unwrap();
    let package = package(root.path(), "abc1234/sdk/abide");
    fs::write(root.path().join("abc1234/.cargo-ok"), "").unwrap();
    assert_fixed(&package, "", "abc1234");
}
