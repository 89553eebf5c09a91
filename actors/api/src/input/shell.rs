//! Quoting for shells and environment files.

/// Quotes `text` as one word of a command that people paste into a POSIX shell.
///
/// Control characters become `$'\ooo'` escapes, because a terminal acts on them even inside quotes. Backslashes stand
/// outside the quotes, because fish reads them as escapes inside.
#[must_use]
pub fn quote(text: &str) -> String {
    if !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-./:".contains(c)) {
        return text.to_owned();
    }
    let mut word = String::from("'");
    for c in text.chars() {
        match c {
            '\'' | '\\' => word.extend(['\'', '\\', c, '\'']),
            c if c.is_control() => {
                word.push_str("'$'");
                word.extend(c.to_string().bytes().map(|byte| format!("\\{byte:03o}")));
                word.push_str("''");
            }
            // Browsers collapse adjacent spaces.
            ' ' if word.ends_with(' ') => word.push_str("'' "),
            c => word.push(c),
        }
    }
    word + "'"
}

/// Returns the meaning of the environment variable `name`, or `None` if it is unset or empty.
#[must_use]
pub fn environment(name: &str) -> Option<String> {
    abide_model::text::variable(&std::env::var(name).ok()?)
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_reaches_the_command_unchanged() {
        for text in
            ["", "plain", "it's", "'; echo x; '", "$(echo x) `echo y`", "a\\'b", "a  b", "a\n\u{3}\u{85}1", "~ *ä"]
        {
            let word = quote(text);
            assert!(!word.contains(char::is_control) && !word.contains("  "), "{word}");
            let output =
                std::process::Command::new("bash").args(["-c", &format!("printf '[%s]' {word}")]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("[{text}]"));
        }
    }
}
