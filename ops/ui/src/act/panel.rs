//! Questions and forms. After an error, a form keeps its input and shows the error at the field.

use std::hash::{BuildHasher, RandomState};

use axum::http::StatusCode;
use maud::{Html, ToHtml, html};
use serde_json::value::RawValue;

use crate::address::{Address, Fields};
use crate::api::ApiError;
use crate::widget::{self, icon};
use crate::{json, text};

/// The fields that identify an action. Every panel passes them on.
const IDENTIFIERS: [&str; 7] = ["of", "order", "id", "service", "handler", "partition", "back"];
const IDEMPOTENCY_KEY: &str = "idempotency_key";

/// The values of a form, and the error of its last submission.
#[derive(Clone)]
pub(crate) struct Draft {
    pub(super) fields: Fields,
    error: Option<ApiError>,
}

impl Draft {
    /// Takes only the action from a link, so that a link cannot pass off its own values as the stored ones.
    pub(super) fn blank(query: &Fields) -> Self {
        let mut fields = Fields::default();
        for name in IDENTIFIERS.into_iter().chain(["key", "field"]) {
            fields.set(name, query.get(name).to_owned());
        }
        Self::submitted(fields)
    }

    pub(crate) fn submitted(fields: Fields) -> Self {
        Self { fields, error: None }
    }

    pub(super) fn failed(self, error: ApiError) -> Self {
        Self { error: Some(error), ..self }
    }

    pub(super) fn status(&self) -> StatusCode {
        self.error.as_ref().map_or(StatusCode::OK, |error| error.status)
    }

    pub(crate) fn get(&self, name: &str) -> &str {
        self.fields.get(name)
    }

    pub(crate) fn json(&self, name: &str) -> Result<Option<Box<RawValue>>, ApiError> {
        json::parse(self.get(name)).map_err(|error| error.at(name))
    }

    /// Returns the page to go back to. It is always a page of this UI, whatever the form contains.
    pub(super) fn back(&self) -> &str {
        let back = self.get("back");
        let is_page = back.starts_with("/ui/") || back.starts_with("/ui?");
        if is_page && back.bytes().all(|byte| byte.is_ascii_graphic()) { back } else { "/ui" }
    }

    /// Adds the form's idempotency key to an API path.
    pub(super) fn once(&self, path: Address) -> Address {
        path.with(IDEMPOTENCY_KEY, self.get(IDEMPOTENCY_KEY))
    }

    /// Returns the key for the next submission. It stays the same while the outcome of the last one is unknown.
    fn next_key(&self) -> String {
        let random = || RandomState::new().hash_one(());
        match self.fields.filled(IDEMPOTENCY_KEY) {
            Some(key) if self.status().is_server_error() => key.to_owned(),
            _ => format!("ui-{:016x}{:016x}", random(), random()),
        }
    }

    /// Returns the stored version for a new form or after a conflict, and otherwise the version that the user has seen.
    pub(super) fn version<'a>(&'a self, stored: &'a str) -> &'a str {
        self.fields.find("version").filter(|_| self.status() != StatusCode::CONFLICT).unwrap_or(stored)
    }

    pub(crate) fn control<'a>(&'a self, name: &'a str, label: &'a str) -> Control<'a> {
        let error = self.error.as_ref().filter(|error| error.field.as_deref() == Some(name));
        Control { name, label, value: self.fields.find(name), hint: html! {}, error }
    }
}

/// A labelled form control.
pub(crate) struct Control<'a> {
    name: &'a str,
    label: &'a str,
    value: Option<&'a str>,
    hint: Html,
    error: Option<&'a ApiError>,
}

impl<'a> Control<'a> {
    /// Sets the value that applies until the user has submitted one.
    pub(crate) fn initial(self, value: &'a str) -> Self {
        Self { value: self.value.or(Some(value)), ..self }
    }

    pub(crate) fn hint(self, hint: impl ToHtml) -> Self {
        Self { hint: hint.to_html(), ..self }
    }

    pub(crate) fn input(self, kind: &str) -> Html {
        self.labelled(&html! {
            input type=(kind) name=(self.name) value=[self.value] aria-invalid=[self.error.map(|_| "true")]
                autocomplete="off" spellcheck="false";
        })
    }

    pub(crate) fn editor(self) -> Html {
        let value = self.value.unwrap_or_default();
        self.labelled(&html! {
            textarea name=(self.name) rows=(value.lines().count().clamp(4, 18)) aria-invalid=[self.error.map(|_| "true")]
                placeholder="JSON" spellcheck="false" { (value) }
        })
    }

    /// Renders a choice between pairs of value and label.
    pub(crate) fn select<T: AsRef<str>>(self, options: impl IntoIterator<Item = (T, T)>) -> Html {
        self.labelled(&html! {
            select name=(self.name) { @for (value, label) in options {
                option value=(value.as_ref()) selected[self.value == Some(value.as_ref())] { (label.as_ref()) }
            } }
        })
    }

    fn labelled(&self, control: &Html) -> Html {
        html! {
            label {
                (self.label) (control)
                @if let Some(error) = self.error { small class="invalid" role="alert" { (text::prose(&error.message)) } }
                @else if !widget::is_blank(&self.hint) { small { (self.hint) } }
            }
        }
    }
}

/// A question in the middle of the screen, or a form at its side.
pub(super) struct Panel {
    pub(super) title: String,
    class: &'static str,
    body: Html,
    submit: Option<String>,
    dismiss: &'static str,
    is_destructive: bool,
    /// The heading of an error, which names the action.
    failure: Option<String>,
}

impl Panel {
    /// Returns a panel that has nothing to submit.
    pub(super) fn message(title: impl Into<String>) -> Self {
        let title = title.into();
        Self {
            title,
            class: "message",
            body: html! {},
            submit: None,
            dismiss: "Close",
            is_destructive: false,
            failure: None,
        }
    }

    pub(super) fn question(title: impl Into<String>, body: impl ToHtml, submit: impl Into<String>) -> Self {
        Self { class: "question", body: body.to_html(), submit: Some(submit.into()), ..Self::message(title) }
    }

    pub(super) fn form(title: impl Into<String>, body: Html, submit: impl Into<String>) -> Self {
        Self { class: "side", ..Self::question(title, body, submit) }
    }

    pub(super) fn destructive(self, dismiss: &'static str) -> Self {
        Self { is_destructive: true, dismiss, ..self }
    }

    pub(super) fn on_failure(self, heading: String) -> Self {
        Self { failure: Some(heading), ..self }
    }

    pub(super) fn render(&self, draft: &Draft) -> Html {
        // A control may be missing, for example if the handler's schema has changed.
        let is_at_field = self.body.clone().into_string().contains("class=\"invalid\"");
        html! {
            form class={ "panel " (self.class) } method="post" action="/ui/do" {
                header {
                    h1 id="panel-title" { (text::prose(&self.title)) }
                    a class="button quiet" href=(draft.back()) data-close aria-label="Close" { (icon::CLOSE) }
                }
                @for name in IDENTIFIERS { @if let Some(value) = draft.fields.filled(name) { (hidden(name, value)) } }
                (hidden(IDEMPOTENCY_KEY, &draft.next_key()))
                div class="fields" {
                    @if let Some(error) = &draft.error {
                        @if let Some(failure) = &self.failure { h2 class="invalid" { (text::prose(failure)) } }
                        @if !is_at_field { (widget::error(error)) }
                    }
                    (self.body)
                }
                footer {
                    a class="button" href=(draft.back()) data-close { (self.dismiss) }
                    @if let Some(submit) = &self.submit { button.primary.danger[self.is_destructive] { (submit) } }
                }
            }
        }
    }
}

pub(crate) fn hidden(name: &str, value: &str) -> Html {
    html! { input type="hidden" name=(name) value=(value); }
}
