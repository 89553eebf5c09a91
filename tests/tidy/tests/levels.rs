//! Checks that the code carries the gates of only one release.

use abide_model::codec::FLOOR;

use crate::repository::read;

/// Returns the name and the level of each constant in `source`. A value is a number or a constant such as `LEVEL_17`.
fn gates(source: &str) -> Vec<(&str, u8)> {
    let mut gates = Vec::new();
    for line in source.lines().filter(|line| !line.trim_start().starts_with("//")) {
        let Some((_, declaration)) = line.split_once("const ") else { continue };
        let Some((name, value)) = declaration.split_once(": u8 = ") else {
            assert!(declaration.starts_with("fn "), "`{line}` is no gate of the type `u8`");
            continue;
        };

        let number = value.rsplit_once("LEVEL_").map_or(value, |(_, number)| number);
        let level = number.trim_end_matches(';').parse().unwrap_or_else(|_| panic!("`{name}` names no fixed level"));
        gates.push((name, level));
    }
    gates
}

#[test]
fn gates_in_every_spelling_are_found() {
    let source = "/// A const in a comment.
        pub const A: u8 = LEVEL_16;
        pub const B: u8 = crate::codec::LEVEL_17;
        pub(crate) const C: u8 = 9;";
    assert_eq!(gates(source), [("A", 16), ("B", 17), ("C", 9)]);
}

#[test]
fn shared_gates_are_above_the_floor() {
    for (name, level) in gates(&read("actors/model/src/level.rs")) {
        assert!(
            level > FLOOR,
            "every node has `{name}`: delete the gate and its fallbacks, or move it to the machine's `history` if it \
             decides how a stored entry applies"
        );
    }
}
