//! Handles submitted forms. Each form names an order, its target and the page to return to.
//!
//! The listener has already checked the origin of the request, as it does for the API. The form itself asks for confirmation of
//! irreversible orders ([`crate::controls::confirmed`]).

use abide_api::input::{self, quote};
use abide_api::{AnswerBody, Batch, BatchDone, Handler, InvocationOrder, InvokeBody, Invoked, Renewed, StateChange};
use axum::extract::{RawForm, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use maud::html;
use serde_json::value::RawValue;

use crate::address::{PageAddress, parameter};
use crate::api::{AdminClient, ApiError, escaped};
use crate::controls::hidden;
use crate::page::{PageContent, refused};
use crate::selection::{PendingOrder, SELECTED_MAX};
use crate::state::UiState;
use crate::{form, frame, text};

/// A URL-encoded form body.
struct SubmittedForm(String);

impl SubmittedForm {
    fn get(&self, name: &str) -> String {
        parameter(&self.0, name).unwrap_or_default()
    }

    fn invocation_order(&self) -> Result<InvocationOrder, ApiError> {
        self.get("order").parse().map_err(|error: String| bad_request(&error))
    }

    /// Returns the page to go back to. It is always a page of this UI, whatever the form contains.
    fn back(&self) -> String {
        Some(self.get("back"))
            .filter(|back| back == "/ui" || back.starts_with("/ui/"))
            .unwrap_or_else(|| "/ui".to_owned())
    }
}

/// Executes an order, then shows the page again or an error.
pub(crate) async fn act(State(ui): State<UiState>, RawForm(form): RawForm) -> Response {
    let form = SubmittedForm(String::from_utf8_lossy(&form).into_owned());
    match execute(&ui, &form).await {
        Ok(NextPage::Back) => Redirect::to(&form.back()).into_response(),
        Ok(NextPage::To(place)) => Redirect::to(&place.address()).into_response(),
        Ok(NextPage::Show(page)) => show(&ui.api, page).await,
        Err(fault) => show(&ui.api, refused(&fault, Some(&form.back()))).await,
    }
}

async fn show(api: &AdminClient, page: PageContent) -> Response {
    frame::response(page.status, frame::whole(api, None, page).await)
}

enum NextPage {
    /// Redirect to the page of the form.
    Back,
    /// Redirect to another page.
    To(PageAddress),
    /// Respond with this page.
    Show(PageContent),
}

async fn execute(ui: &UiState, form: &SubmittedForm) -> Result<NextPage, ApiError> {
    let (order, id) = (form.get("order"), form.get("id"));
    let api = &ui.api;
    let segment = escaped(&id);
    match form.get("of").as_str() {
        "invocation" => invocation(api, form).await,
        "answer" => {
            let body = AnswerBody { value: json(&form.get("value"))?, failure: None };
            api.send(Method::POST, &format!("/invocations/{segment}/{order}"), &body).await?;
            Ok(NextPage::Back)
        }
        "handler" => {
            let (service, handler) = (escaped(&form.get("service")), escaped(&form.get("handler")));
            let key = Some(form.get("key")).filter(|key| !key.is_empty());
            let path = format!("/services/{service}/handlers/{handler}");
            let asked: Handler = api.get(&path).await?;
            let input = match &asked.input_json_schema {
                Some(schema) => form::read(schema, |name| form.get(name)).map_err(|error| bad_request(&error))?,
                None => json(&form.get("value"))?,
            };
            let body = InvokeBody { key, input, delay: None };
            let made: Invoked = api.call(Method::POST, &(path + "/invoke"), &body).await?;
            Ok(NextPage::To(PageAddress::Invocation { id: made.invocation_id }))
        }
        "invocations" => batch(ui, form).await,
        "schedule" if order == "delete" => {
            api.order(Method::DELETE, &format!("/schedules/{segment}")).await?;
            Ok(NextPage::Back)
        }
        "schedule" => {
            api.order(Method::PATCH, &format!("/schedules/{segment}/{}", escaped(&order))).await?;
            Ok(NextPage::Back)
        }
        "node" => {
            api.order(Method::POST, &format!("/cluster/nodes/{segment}/{}", escaped(&order))).await?;
            Ok(NextPage::Back)
        }
        "leaders" => {
            api.order(Method::POST, "/cluster/leaders/balance").await?;
            Ok(NextPage::Back)
        }
        "field" => edit(api, form).await,
        _ => Err(bad_request("the form is invalid; go back and reload the page")),
    }
}

async fn invocation(api: &AdminClient, form: &SubmittedForm) -> Result<NextPage, ApiError> {
    let order = form.invocation_order()?;
    let path = format!("/invocations/{}/{order}", escaped(&form.get("id")));
    match order {
        InvocationOrder::Restart => {
            let path = format!("{path}?from={}", escaped(&form.get("from")));
            let renewed: Renewed = api.call(Method::PATCH, path.trim_end_matches("?from="), &()).await?;
            return Ok(NextPage::To(PageAddress::Invocation { id: renewed.new_invocation_id }));
        }
        InvocationOrder::Reschedule => {
            let delay = form.get("delay");
            // The API would read a bare number as milliseconds.
            input::duration(&delay).map_err(|error| bad_request(&error))?;
            api.order(Method::PATCH, &format!("{path}?delay={}", escaped(&delay))).await?;
        }
        _ => api.order(Method::PATCH, &path).await?,
    }
    Ok(NextPage::Back)
}

/// Handles an order for all matches of a filter. It first shows their number and asks for confirmation.
async fn batch(ui: &UiState, form: &SubmittedForm) -> Result<NextPage, ApiError> {
    let (api, order, filter) = (&ui.api, form.invocation_order()?, form.get("filter"));
    if !form.get("sure").is_empty() {
        let selection = ui.selections.take(&form.get("sure")).ok_or_else(|| {
            bad_request(
                "this confirmation was already used, has expired or is from another node; select the invocations again",
            )
        })?;
        let number = ui.jobs.begin(api, selection);
        let number = number.ok_or_else(|| bad_request("too many batch orders are running; wait for one to finish"))?;
        return Ok(NextPage::To(PageAddress::Job { number }));
    }
    let path = format!("/internal/invocations_batch_operations/{order}");
    let body = Batch { filter: Some(filter.clone()), dry_run: true, limit: Some(SELECTED_MAX), ..Batch::default() };
    let tried: BatchDone = api.call(Method::POST, &path, &body).await?;
    let matched = tried.matched.unwrap_or_default();
    let ids = tried.invocation_ids.unwrap_or_default();
    let selected = ids.len();
    let many = text::count(selected as u64, "invocation");
    let back = PageAddress::list(&filter).address();
    let token = ui.selections.insert(PendingOrder { order, filter: filter.clone(), ids });
    let fields = [("of", "invocations"), ("order", order.word()), ("sure", &token), ("back", &back)];
    let body = html! {
        h1 { "Do you want to " (order) " " (many) "?" }
        p { code { (filter) } }
        p { "As a command: " code { "abide invocations " (order) " --filter " (quote(&filter)) } }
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
    Ok(NextPage::Show(PageContent { status: StatusCode::OK, title: order.to_string(), body }))
}

/// Sets or clears one field. Fails if the state has changed since the page was rendered.
async fn edit(api: &AdminClient, form: &SubmittedForm) -> Result<NextPage, ApiError> {
    let (service, key, field, value) = (form.get("service"), form.get("key"), form.get("field"), form.get("value"));
    let mut change = StateChange { version: Some(form.get("version")), ..StateChange::default() };
    if form.get("order") == "clear" {
        change.clear.push(field);
    } else {
        let value = json(&value)?.ok_or_else(|| bad_request(&format!("there is no value for `{field}`")))?;
        change.set.insert(field, value);
    }
    let path = format!("/services/{}/state/{}", escaped(&service), escaped(&key));
    let _: abide_api::Edited = api.call(Method::PATCH, &path, &change).await?;
    Ok(NextPage::To(PageAddress::Object { service, key }))
}

/// Parses user input as JSON. Returns `None` for empty input.
fn json(text: &str) -> Result<Option<Box<RawValue>>, ApiError> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    form::parse(text).map(Some).map_err(|error| bad_request(&error))
}

fn bad_request(message: &str) -> ApiError {
    let refused = abide_api::Refused { message: message.to_owned(), ..abide_api::Refused::default() };
    ApiError { status: StatusCode::BAD_REQUEST, refused }
}
