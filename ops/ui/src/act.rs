//! Handles submitted forms. Each form names an order, its target and the page to return to.
//!
//! The listener has already checked the origin of the request, as it does for the API. The form itself asks for confirmation of
//! irreversible orders ([`confirmed`]).

use abide_api::input::{self, quote};
use abide_api::{AnswerBody, Batch, BatchDone, Handler, InvokeBody, Invoked, Renewed, StateChange};
use axum::extract::{RawForm, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use serde_json::value::RawValue;

use crate::api::{Api, Fault, escaped};
use crate::page::{Page, refused};
use crate::place::{PageAddress, parameter};
use crate::selection::{SELECTED_MAX, Selection};
use crate::{form, frame, html as answer, text};

/// A URL-encoded form body.
struct Form(String);

impl Form {
    fn get(&self, name: &str) -> String {
        parameter(&self.0, name).unwrap_or_default()
    }

    /// Returns the page to go back to. It is always a page of this UI, whatever the form contains.
    fn back(&self) -> String {
        Some(self.get("back"))
            .filter(|back| back == "/ui" || back.starts_with("/ui/"))
            .unwrap_or_else(|| "/ui".to_owned())
    }
}

/// Executes an order, then shows the page again or an error.
pub(crate) async fn act(State(api): State<Api>, RawForm(form): RawForm) -> Response {
    let form = Form(String::from_utf8_lossy(&form).into_owned());
    match carry_out(&api, &form).await {
        Ok(Done::Back) => Redirect::to(&form.back()).into_response(),
        Ok(Done::To(place)) => Redirect::to(&place.address()).into_response(),
        Ok(Done::Said(page)) => show(&api, page).await,
        Err(fault) => show(&api, refused(&fault, Some(&form.back()))).await,
    }
}

async fn show(api: &Api, page: Page) -> Response {
    answer(page.status, frame::whole(api, None, page).await)
}

enum Done {
    /// Redirect to the page of the form.
    Back,
    /// Redirect to another page.
    To(PageAddress),
    /// Respond with this page.
    Said(Page),
}

async fn carry_out(api: &Api, form: &Form) -> Result<Done, Fault> {
    let (order, id) = (form.get("order"), form.get("id"));
    let segment = escaped(&id);
    match form.get("of").as_str() {
        "invocation" if order == "restart-as-new" => {
            let path = format!("/invocations/{segment}/restart-as-new?from={}", escaped(&form.get("from")));
            let path = path.trim_end_matches("?from=");
            let renewed: Renewed = api.ask(Method::PATCH, path, &()).await?;
            Ok(Done::To(PageAddress::Invocation { id: renewed.new_invocation_id }))
        }
        "invocation" if order == "reschedule" => {
            // The API would take a bare number for milliseconds.
            input::duration(&form.get("delay")).map_err(|error| wrong(&error))?;
            let delay = escaped(&form.get("delay"));
            api.order(Method::PATCH, &format!("/invocations/{segment}/reschedule?delay={delay}")).await?;
            Ok(Done::Back)
        }
        "invocation" => {
            api.order(Method::PATCH, &format!("/invocations/{segment}/{}", escaped(&order))).await?;
            Ok(Done::Back)
        }
        "answer" => {
            let body = AnswerBody { value: json(&form.get("value"))?, failure: None };
            api.send(Method::POST, &format!("/invocations/{segment}/{order}"), &body).await?;
            Ok(Done::Back)
        }
        "handler" => {
            let (service, handler) = (escaped(&form.get("service")), escaped(&form.get("handler")));
            let key = Some(form.get("key")).filter(|key| !key.is_empty());
            let path = format!("/services/{service}/handlers/{handler}");
            let asked: Handler = api.get(&path).await?;
            let input = match &asked.input_json_schema {
                Some(schema) => form::read(schema, |name| form.get(name)).map_err(|error| wrong(&error))?,
                None => json(&form.get("value"))?,
            };
            let body = InvokeBody { key, input, delay: None };
            let made: Invoked = api.ask(Method::POST, &(path + "/invoke"), &body).await?;
            Ok(Done::To(PageAddress::Invocation { id: made.invocation_id }))
        }
        "invocations" => batch(api, form, &order).await,
        "schedule" if order == "delete" => {
            api.order(Method::DELETE, &format!("/schedules/{segment}")).await?;
            Ok(Done::Back)
        }
        "schedule" => {
            api.order(Method::PATCH, &format!("/schedules/{segment}/{}", escaped(&order))).await?;
            Ok(Done::Back)
        }
        "node" => {
            api.order(Method::POST, &format!("/cluster/nodes/{segment}/{}", escaped(&order))).await?;
            Ok(Done::Back)
        }
        "leaders" => {
            api.order(Method::POST, "/cluster/leaders/balance").await?;
            Ok(Done::Back)
        }
        "field" => edit(api, form).await,
        _ => Err(wrong("the form is invalid; go back and reload the page")),
    }
}

/// Handles an order for all matches of a filter. It first shows their number and asks for confirmation.
async fn batch(api: &Api, form: &Form, order: &str) -> Result<Done, Fault> {
    let filter = form.get("filter");
    if !form.get("sure").is_empty() {
        let selection = api.selections().take(&form.get("sure")).ok_or_else(|| {
            wrong(
                "this confirmation was already used, has expired or is from another node; select the invocations again",
            )
        })?;
        let number = api.jobs().begin(api, selection);
        let number = number.ok_or_else(|| wrong("too many batch orders are running; wait for one to finish"))?;
        return Ok(Done::To(PageAddress::Job { number }));
    }
    let path = format!("/internal/invocations_batch_operations/{}", escaped(order));
    let body = Batch { filter: Some(filter.clone()), dry_run: true, limit: Some(SELECTED_MAX), ..Batch::default() };
    let tried: BatchDone = api.ask(Method::POST, &path, &body).await?;
    let matched = tried.matched.unwrap_or_default();
    let ids = tried.invocation_ids.unwrap_or_default();
    let selected = ids.len();
    let many = text::count(selected as u64, "invocation");
    let back = PageAddress::list(&filter).address();
    let token = api.selections().insert(Selection { order: order.to_owned(), filter: filter.clone(), ids });
    let fields = [("of", "invocations"), ("order", order), ("sure", &token), ("back", &back)];
    let body = html! {
        h1 { "Do you want to " (order) " " (many) "?" }
        p { code { (filter) } }
        p { "As a command: " code { "abide invocations " (quote(order)) " --filter " (quote(&filter)) } }
        @if matched > selected {
            p { (matched) " match, but one order takes at most " (SELECTED_MAX) ". Repeat it for the rest." }
        }
        @if selected > 0 {
            form method="post" action="/ui/do" {
                (hidden(&fields))
                button class="strong" { "Yes, " (order) " " (many) }
            }
        }
        p { a href=(back) { "No, go back" } }
    };
    Ok(Done::Said(Page { status: StatusCode::OK, title: order.to_owned(), body }))
}

/// Sets or clears one field. Fails if the state has changed since the page was rendered.
async fn edit(api: &Api, form: &Form) -> Result<Done, Fault> {
    let (service, key, field, value) = (form.get("service"), form.get("key"), form.get("field"), form.get("value"));
    let mut change = StateChange { version: Some(form.get("version")), ..StateChange::default() };
    if form.get("order") == "clear" {
        change.clear.push(field);
    } else {
        let value = json(&value)?.ok_or_else(|| wrong(&format!("there is no value for `{field}`")))?;
        change.set.insert(field, value);
    }
    let path = format!("/services/{}/state/{}", escaped(&service), escaped(&key));
    let _: abide_api::Edited = api.ask(Method::PATCH, &path, &change).await?;
    Ok(Done::To(PageAddress::Object { service, key }))
}

/// Parses user input as JSON. Returns `None` for empty input.
fn json(text: &str) -> Result<Option<Box<RawValue>>, Fault> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    form::parse(text).map(Some).map_err(|error| wrong(&error))
}

fn wrong(message: &str) -> Fault {
    let refused = abide_api::Refused { message: message.to_owned(), ..abide_api::Refused::default() };
    Fault { status: StatusCode::BAD_REQUEST, refused }
}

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
