//! Checks which crates and features the usual commands compile. Cargo unifies the features of the selected packages, so
//! one misplaced feature reaches all of them.

use std::collections::BTreeSet;
use std::process::Command;

use crate::repository::{read, root};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CompiledCrate {
    /// The name and the version.
    package: String,
    features: String,
}

/// Returns the crates that `cargo tree` lists with `arguments`.
fn compiled(arguments: &str) -> BTreeSet<CompiledCrate> {
    let mut command = Command::new(env!("CARGO"));
    command.args(["tree", "--offline", "--prefix", "none", "--format", "{p}|{f}|"]).args(arguments.split_whitespace());
    let output = command.current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let parse = |line: &str| {
        let mut fields = line.split('|');
        let package = fields.next()?.split(" (").next()?.to_owned();
        Some(CompiledCrate { package, features: fields.next()?.to_owned() })
    };
    let crates: BTreeSet<_> = String::from_utf8(output.stdout).unwrap().lines().filter_map(parse).collect();
    assert!(crates.iter().any(|it| it.package.starts_with("abide ")), "{crates:?}");
    crates
}

/// Returns the arguments of `alias` that select packages. They precede those that select targets.
fn selection(alias: &str) -> String {
    let config = read(".cargo/config.toml").replace('\\', "");
    let words = config.split_once(&format!("\n{alias} = ")).unwrap().1.split_whitespace().skip(1);
    words.take_while(|word| !["--lib", "--benches"].contains(word)).collect::<Vec<_>>().join(" ")
}

#[test]
fn quick_tests_after_cargo_run_compile_no_crate_again() {
    let run = compiled("--edges no-dev");
    for arguments in [selection("quick"), selection("unit") + " -p abide-engine"] {
        let tests = compiled(&arguments);
        let mut changed: Vec<_> = run.symmetric_difference(&tests).collect();
        changed.retain(|it| run.iter().any(|built| built.package == it.package));
        assert!(changed.is_empty(), "add the missing features to `testing` in samples/Cargo.toml: {changed:#?}");
    }
    assert!(!read("Cargo.toml").contains("[profile.test"), "the tests must inherit the profile of `cargo run`");
}

#[test]
fn unit_alias_selects_no_sample() {
    let manifest = read("samples/Cargo.toml");
    for target in manifest.split("\n[").filter(|table| table.starts_with("lib]") || table.starts_with("[bin]]")) {
        assert!(target.contains("\nbench = false"), "this target needs `bench = false`: [{target}");
    }
}

#[test]
fn production_builds_omit_test_features() {
    for packages in ["-p abide -p abide-cli -p benches", "-p samples --no-default-features"] {
        let mut crates = compiled(&format!("--edges no-dev {packages}"));
        crates.retain(|it| {
            it.package.starts_with("abide") && it.features.contains("testing")
                || it.package.starts_with("tokio ") && it.features.contains("test-util")
        });
        assert!(crates.is_empty(), "{packages}: {crates:?}");
    }
}

#[test]
fn samples_and_wide_tests_compile_no_client_of_postgres_kafka_or_a_cloud() {
    let mut crates = compiled(&selection("wide"));
    assert!(crates.iter().any(|it| it.package.starts_with("samples ")));
    crates.retain(|it| ["postgres", "sqlx", "kafka", "object_store"].iter().any(|name| it.package.contains(name)));
    assert!(crates.is_empty(), "{crates:?}");
}
