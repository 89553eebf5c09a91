//! The text of an error and its causes.

use std::error::Error;

/// Formats an error with its causes: `connection error: broken pipe`.
#[must_use]
pub fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let suffix = format!(": {cause}");
        // Some errors, such as those of sqlx, already print their cause.
        if !text.ends_with(&suffix) {
            text.push_str(&suffix);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Wrapping(&'static str, #[source] Box<dyn Error>);

    #[test]
    fn cause_that_its_error_prints_appears_once() {
        for middle in ["send", "send: reset"] {
            let error = Wrapping("reset failed", Box::new(Wrapping(middle, "reset".into())));
            assert_eq!(with_causes(&error), "reset failed: send: reset");
        }
    }
}
