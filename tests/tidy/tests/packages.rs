//! Checks the manifests and versions of the packages.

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
        let version = value.split('"').nth(1).unwrap().trim_start_matches('~');
        let is_locked = |end| LOCK.contains(&format!("name = \"{name}\"\nversion = \"{version}{end}"));
        assert!(is_locked('"') || is_locked('+'), "Cargo.lock does not have {name} {version}");
    }
}

#[test]
fn chart_and_compose_name_the_current_version() {
    let version = env!("CARGO_PKG_VERSION");
    assert!(include_str!("../../../ops/package/helm/Chart.yaml").contains(&format!("appVersion: {version}\n")));
    assert!(include_str!("../../../ops/package/compose.yaml").contains(&format!("image: abide:{version}\n")));
}

#[test]
fn npm_package_and_its_guide_name_the_current_version() {
    let version = env!("CARGO_PKG_VERSION");
    assert!(include_str!("../../../sdk/typescript/package.json").contains(&format!("\"version\": \"{version}\"")));
    assert!(
        include_str!("../../../ops/manual/src/guides/browsers.md").contains(&format!("abide-client-{version}.tgz"))
    );
}

#[test]
fn packaged_example_is_in_the_readme() {
    let (_, code) = include_str!("../../../sdk/abide/examples/account.rs").split_once("\n\n").unwrap();
    assert!(include_str!("../../../README.md").contains(code));
}
