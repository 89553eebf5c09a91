//! Empty, huge and odd values for the parameters of requests.

use serde_json::{Value, json};

/// The status with which the application `shelves` refuses an operation that it lacks.
pub const UNKNOWN_OPERATION: u16 = 418;

/// Exceeds the longest key of fjall, even after a node has decoded it as base64.
const HUGE_BYTES: usize = 100_000;

/// Returns the texts that may overflow a stored key. `valid` is an accepted value of the parameter.
#[must_use]
pub fn huge_texts(valid: &str) -> Vec<Value> {
    let padding = "A".repeat(HUGE_BYTES);
    // Stored keys escape a zero byte, so it counts twice.
    vec![format!("{valid}{padding}").into(), "\0".repeat(HUGE_BYTES / 2).into()]
}

/// Returns the other odd texts, and values of other JSON types.
#[must_use]
pub fn texts() -> Vec<Value> {
    let short = [
        "",
        " ",
        "\0",
        "a\0b",
        "\r\n",
        "..",
        "a/b",
        "%",
        "*",
        "'",
        "\"",
        "é",
        "\u{10FFFF}",
        "⟦",
        "⟦⟧",
        "⟦s⟧",
        "null",
        "[]",
        "NaN",
        "1e999",
        "0s",
        "-1s",
        "584942417y",
        "9223372036854775807ms",
        "18446744073709551615s",
        "9999-12-31T23:59:59Z",
        "0000-01-01T00:00:00Z",
    ];
    let mut values = Vec::from(short.map(Value::from));
    values.extend(numbers().iter().map(|number| Value::from(number.to_string())));

    let huge = "a".repeat(HUGE_BYTES);
    let long = [
        // The longest keys of entries and of objects.
        "\0".repeat(1_024),
        "\0".repeat(4_096),
        "é".repeat(2_048),
        format!("a{}", "é".repeat(HUGE_BYTES / 2)),
        "9".repeat(HUGE_BYTES),
        // Deep nesting in JSON, in an expression, and in the base64 of an entry's key.
        "[".repeat(HUGE_BYTES),
        "(".repeat(HUGE_BYTES),
        "MDAw".repeat(HUGE_BYTES / 4),
        format!("SELECT 1{}", "+1".repeat(HUGE_BYTES / 4)),
        format!("\"{huge}\""),
        format!("⟦s⟧{huge}"),
        format!("⟦{huge}⟧a"),
        huge.clone(),
    ];
    values.extend(long.map(Value::from));
    values.extend([Value::Null, json!([]), json!({}), json!(u64::MAX), json!([huge]), json!({ huge: 1 })]);
    values
}

/// Returns the limits of the integer types, with the most dangerous one first.
#[must_use]
pub fn numbers() -> Vec<Value> {
    let unsigned = [u64::MAX, 0, u64::MAX - 1, u64::MAX / 2, 1 << 53, u32::MAX.into(), 1 << 32, u16::MAX.into()];
    let mut values = Vec::from(unsigned.map(Value::from));
    values.extend([json!(-1), json!(i64::MIN), json!(0.5)]);
    values
}
