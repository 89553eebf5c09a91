//! Buttons and hidden fields for the forms that send orders.

use maud::{Markup, html};

/// Renders hidden form fields.
pub(crate) fn hidden(fields: &[(&str, &str)]) -> Markup {
    html! { @for (name, value) in fields { input type="hidden" name=(name) value=(value); } }
}

pub(crate) fn button(word: &str, fields: &[(&str, &str)]) -> Markup {
    html! { form method="post" action="/ui/do" class="act" { (hidden(fields)) button { (word) } } }
}

/// Renders a button for an irreversible order. It opens a confirmation that contains the submit button.
pub(crate) fn confirmed(word: &str, question: &str, fields: &[(&str, &str)]) -> Markup {
    html! {
        details class="sure" {
            summary { (word) }
            form method="post" action="/ui/do" {
                (hidden(fields))
                p { (question) }
                button class="strong" { "Yes, " (word.to_lowercase()) }
            }
        }
    }
}
