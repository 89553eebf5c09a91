//! Checks the manifests and versions of the packages.

use crate::repository::{read, root};

const MANIFEST: &str = include_str!("../../../Cargo.toml");
const LOCK: &str = include_str!("../../../Cargo.lock");

/// A user's resolver may pick the lowest version that a requirement allows, and only the locked one is tested.
#[test]
fn requirements_equal_locked_versions() {
    let section = MANIFEST.split("[workspace.dependencies]").nth(1).unwrap().split("\n[").next().unwrap();
    let lines = section.lines().filter(|line| !line.starts_with('#') && !line.contains("path = "));
    let requirements: Vec<_> = lines.filter_map(|line| line.split_once(" = ")).collect();
    assert!(requirements.len() > 50);
    for (name, value) in requirements {
        let version = value.split('"').nth(1).unwrap().trim_start_matches('=');
        let is_locked = |end| LOCK.contains(&format!("name = \"{name}\"\nversion = \"{version}{end}"));
        assert!(is_locked('"') || is_locked('+'), "Cargo.lock does not have {name} {version}");
    }
}

#[test]
fn packages_and_pages_name_the_current_version() {
    let places = [
        ("CHANGELOG.md", "\n## VERSION ("),
        ("README.md", "at version VERSION "),
        ("ops/manual/src/guides/browsers.md", "abide-client-VERSION.tgz"),
        ("ops/manual/src/start/comparison.md", "at version VERSION "),
        ("ops/manual/src/operate/packages.md", "abide-cli-VERSION-linux"),
        ("ops/manual/src/operate/packages.md", "abide_cli-VERSION-"),
        ("ops/manual/src/operate/packages.md", "FROM abide:VERSION\n"),
        ("ops/openapi.json", "\"version\": \"VERSION\""),
        ("ops/package/compose.yaml", "image: abide:VERSION\n"),
        ("ops/package/helm/Chart.yaml", "\nversion: VERSION\nappVersion: VERSION\n"),
        ("sdk/typescript/package.json", "\"version\": \"VERSION\""),
    ];
    let version = env!("CARGO_PKG_VERSION");
    let outdated: Vec<_> =
        places.iter().filter(|(file, text)| !read(file).contains(&text.replace("VERSION", version))).collect();
    assert!(outdated.is_empty(), "these places lack {version}: {outdated:#?}");
}

/// Helm reads only files of the chart, and refuses a copied chart in which a link leads nowhere.
#[test]
fn chart_has_a_copy_of_the_alert_rules() {
    const COPY: &str = "ops/package/helm/files/rules.yaml";
    assert!(!root().join(COPY).is_symlink(), "{COPY} must be a file");

    let rules = read("ops/prometheus/rules.yaml");
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(root().join(COPY), &rules).unwrap();
    }
    assert!(read(COPY) == rules, "{COPY} is outdated; run `BLESS=1 cargo test -p tidy packages::`");
}

#[test]
fn packaged_example_is_in_the_readme() {
    let readme = read("README.md");
    let blocks = readme.split("```rust\n").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    let program: Vec<_> = blocks.filter(|code| !code.starts_with("#[abide::test")).collect();

    let example = read("sdk/abide/examples/account.rs");
    let (_, code) = example.split_once("\n\n").unwrap();
    assert_eq!(program.join("\n"), code);

    let tests = read("sdk/abide/tests/usage/readme.rs");
    for handlers in program.iter().filter(|code| code.contains("#[handlers]")) {
        assert!(tests.contains(handlers), "the README's tests run other code than:\n{handlers}");
    }
}
