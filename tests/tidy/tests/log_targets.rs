//! Checks that operators' log filters, such as `abide_node::ingress=debug`, also select code in other crates.

use crate::repository::{read, tracked};

const MACROS: [&str; 7] = ["trace!(", "debug!(", "info!(", "warn!(", "error!(", "event!(", "span!("];

#[test]
fn log_statements_of_moved_modules_keep_their_released_targets() {
    let mut statements = 0;
    for (folder, parent) in [("ops/ingress/src", "abide_node"), ("cluster/config/src", "abide_engine::config")] {
        for file in tracked(folder) {
            let module = file[folder.len()..].trim_end_matches(".rs").trim_end_matches("/lib").replace('/', "::");
            let target = format!("target: \"{parent}{module}\",");
            let source = read(&file);
            for arguments in MACROS.iter().flat_map(|name| source.split(name).skip(1)) {
                assert!(arguments.trim_start().starts_with(&target), "{file}: begin each log statement with {target}");
                statements += 1;
            }
        }
    }
    assert!(statements > 0, "no log statements were found");
}
