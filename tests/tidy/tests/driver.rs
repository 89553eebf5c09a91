//! Checks that the driver stays a thin loop over independent components.

use std::path::{Path, PathBuf};

/// A component may use only those before it.
const COMPONENTS: [&str; 7] = ["disk", "replicas", "attempts", "requests", "handovers", "peers", "due"];
/// The components, the two queues, the gauges and the fault switch.
const FIELDS_MAX: usize = COMPONENTS.len() + 4;

fn engine() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cluster/engine/src")
}

/// Returns the files below `path`, without tests and comment lines.
fn sources(path: &Path) -> Vec<(PathBuf, String)> {
    if path.with_extension("").ends_with("tests") {
        return Vec::new();
    }
    if let Ok(entries) = path.read_dir() {
        return entries.flat_map(|entry| sources(&entry.expect("the folder is readable").path())).collect();
    }
    let text = std::fs::read_to_string(path).expect("the file is readable");
    let product = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    let code: Vec<_> = product.filter(|line| !line.trim_start().starts_with("//")).collect();
    vec![(path.to_owned(), code.join("\n"))]
}

fn has_word(code: &str, word: &str) -> bool {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').any(|found| found == word)
}

#[test]
fn driver_has_few_fields_beside_its_components() {
    let (_, code) = sources(&engine().join("driver.rs")).remove(0);
    let body = code.lines().skip_while(|line| !line.starts_with("pub struct Driver {")).skip(1);
    let fields = body.take_while(|line| *line != "}").filter(|line| line.contains(": ")).count();
    assert!((COMPONENTS.len()..=FIELDS_MAX).contains(&fields), "`Driver` has {fields} fields");
}

#[test]
fn driver_is_implemented_in_one_file() {
    let implements = |code: &str| code.lines().any(|line| line.starts_with("impl") && has_word(line, "Driver"));
    let files: Vec<_> =
        sources(&engine()).into_iter().filter(|(_, code)| implements(code)).map(|(path, _)| path).collect();
    assert_eq!(files, [engine().join("driver.rs")]);
}

#[test]
fn components_use_no_driver_fault_switch_or_later_component() {
    for (index, component) in COMPONENTS.into_iter().enumerate() {
        let folder = engine().join("driver").join(component);
        let submodules = if folder.exists() { sources(&folder) } else { Vec::new() };
        for (path, code) in [sources(&folder.with_extension("rs")), submodules].concat() {
            for name in ["Driver", "Rule"] {
                assert!(!has_word(&code, name), "{} uses `{name}`", path.display());
            }
            // `event` and `gauges` import several components.
            for module in COMPONENTS[index + 1..].iter().chain(&["event", "gauges"]) {
                assert!(!code.contains(&format!("{module}::")), "{} uses `{module}`", path.display());
            }
        }
    }
}
