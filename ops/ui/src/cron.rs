//! Describes common cron expressions in words.

const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// Returns a phrase such as `Weekdays at 07:00`, or `None` if no short phrase is exact.
pub(crate) fn describe(expression: &str) -> Option<String> {
    let fields: Vec<_> = expression.split_whitespace().collect();
    let [minute, hour, day, "*", weekday] = fields[..] else { return None };
    if [hour, day, weekday] == ["*"; 3] {
        return within_hour(minute);
    }
    let days = match (day, weekday) {
        ("*", "*") => "Daily".to_owned(),
        ("*", weekday) => weekdays(weekday)?,
        (day, "*") => format!("Day {} of each month", day.parse::<u8>().ok()?),
        _ => return None,
    };
    Some(format!("{days} at {:02}:{:02}", hour.parse::<u8>().ok()?, minute.parse::<u8>().ok()?))
}

fn within_hour(minute: &str) -> Option<String> {
    if matches!(minute, "*" | "*/1") {
        return Some("Every minute".to_owned());
    }
    let Some(step) = minute.strip_prefix("*/") else {
        return Some(format!("Hourly at minute {}", minute.parse::<u8>().ok()?));
    };
    // A step restarts with each hour, so only a divisor of 60 gives equal intervals.
    let step = step.parse::<u8>().ok().filter(|step| 60_u8.is_multiple_of(*step))?;
    Some(format!("Every {step} minutes"))
}

fn weekdays(field: &str) -> Option<String> {
    if field == "1-5" || field.eq_ignore_ascii_case("MON-FRI") {
        return Some("Weekdays".to_owned());
    }
    let name = match field.parse::<usize>() {
        Ok(number) => WEEKDAYS[number % WEEKDAYS.len()],
        Err(_) => WEEKDAYS.into_iter().find(|name| name[..3].eq_ignore_ascii_case(field))?,
    };
    Some(format!("{name}s"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_expression_has_a_phrase() {
        for (expression, phrase) in [
            ("* * * * *", "Every minute"),
            ("*/15 * * * *", "Every 15 minutes"),
            ("5 * * * *", "Hourly at minute 5"),
            ("30 2 * * *", "Daily at 02:30"),
            ("0 7 * * mon-fri", "Weekdays at 07:00"),
            ("0 7 * * 7", "Sundays at 07:00"),
            ("0 7 * * TUE", "Tuesdays at 07:00"),
            ("0 6 1 * *", "Day 1 of each month at 06:00"),
        ] {
            assert_eq!(describe(expression).as_deref(), Some(phrase));
        }
    }

    #[test]
    fn irregular_expression_has_no_phrase() {
        for expression in ["*/7 * * * *", "*/0 * * * *", "0 6 1 * MON", "0 6 1 1 *", "0 6,18 * * *", "0 0 6 * * *"] {
            assert_eq!(describe(expression), None, "{expression}");
        }
    }
}
