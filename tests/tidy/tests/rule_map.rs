//! Checks the map of the machine's rules against its modules.

use crate::repository::{read, table};

#[test]
fn map_of_rules_lists_every_module_once() {
    let source = read("actors/machine/src/rule.rs");

    let mut declared = Vec::new();
    for line in source.lines().filter(|line| !line.starts_with("//")) {
        if let Some((_, name)) = line.split_once("mod ") {
            declared.push(name.trim_end_matches(';').to_owned());
        }
    }

    let comment = source.replace("//! ", "");
    let mut mapped = Vec::new();
    for row in table(&comment, "| subject | module | duty |") {
        let [_, module, duty] = row.as_slice() else { panic!("a row of the map has other cells: {row:?}") };
        assert!(!duty.is_empty(), "{module} has no duty");
        mapped.push(module.trim_matches(['[', '`', ']']).to_owned());
    }

    declared.sort();
    mapped.sort();
    assert_eq!(mapped, declared, "left: the table in actors/machine/src/rule.rs, right: its modules");
}
