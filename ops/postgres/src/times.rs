//! Reads times and dates from JSON. A failed cast would fail a whole query, so patterns admit only valid values.

use crate::quote::literal;

/// The days of each month, and then 29 February of the leap years.
const DATE: &str = "(?!0000)([0-9]{4}-((0[1-9]|1[0-2])-(0[1-9]|1[0-9]|2[0-8])|(0[13-9]|1[0-2])-(29|30)\
                    |(0[13578]|1[02])-31)\
                    |([0-9]{2}(0[48]|[2468][048]|[13579][26])|([02468][048]|[13579][26])00)-02-29)";
const CLOCK: &str = "[T ]([01]?[0-9]|2[0-3]):[0-5][0-9](:([0-5][0-9]([.][0-9]{1,9})?|60))?";
const OFFSET: &str = " ?(Z|UTC|[+-](0[0-9]|1[0-5])([0-5][0-9]|(:[0-5][0-9]){1,2})?)";
/// The years 1 to 9999, in milliseconds since 1970.
const MILLIS_RANGE: &str = "@ >= -62135596800000 && @ < 253402300800000";

/// A text without an offset is in UTC, so the result does not depend on the reader's time zone.
pub(crate) fn timestamp(json: &str) -> String {
    // The name of a zone can follow the offset, in brackets.
    let text = format!("split_part(({json}) #>> '{{}}', '[', 1)");
    format!(
        "CASE WHEN {text} ~* {} THEN {text}::timestamptz WHEN {text} ~* {} THEN {text}::timestamp AT TIME ZONE 'UTC' \
         ELSE {} END",
        literal(&format!("^{DATE}{CLOCK}{OFFSET}$")),
        literal(&format!("^{DATE}({CLOCK})?$")),
        from_millis(json)
    )
}

pub(crate) fn date(json: &str) -> String {
    let text = format!("(({json}) #>> '{{}}')");
    format!(
        "CASE WHEN {text} ~* {} THEN left({text}, 10)::date ELSE ({} AT TIME ZONE 'UTC')::date END",
        literal(&format!("^{DATE}($|{CLOCK})")),
        from_millis(json)
    )
}

fn from_millis(json: &str) -> String {
    format!("to_timestamp(round(jsonb_path_query_first({json}, 'strict $ ? ({MILLIS_RANGE})')::numeric) / 1000)")
}
