//! The pages that list, show and edit object state. Edits check for concurrent changes.

use abide_api::{Invocations, Keys, Service, Services, State};
use maud::{Markup, html};

use super::{PageContent, invocations, part};
use crate::address::{PageAddress, quoted};
use crate::api::{AdminClient, ApiError, escaped};
use crate::controls::{confirmed, hidden};
use crate::text::{self, TimeFormat};

const PER_PAGE: usize = 200;

pub(super) async fn list(
    api: &AdminClient,
    service: Option<&str>,
    prefix: &str,
    after: Option<&str>,
) -> Result<PageContent, ApiError> {
    let services: Services = api.get("/services").await?;
    let keyed: Vec<&Service> = services.services.iter().filter(|service| service.kind.is_keyed()).collect();
    let Some(service) = service.or_else(|| keyed.first().map(|service| service.name.as_str())) else {
        return Ok(PageContent::new("Objects", html! { h1 { "Objects" } p { "No objects or workflows yet." } }));
    };
    let after_part = after.map(|after| format!("&after={}", escaped(after))).unwrap_or_default();
    let query = format!("prefix={}&limit={PER_PAGE}{after_part}", escaped(prefix));
    let found = api.get::<Keys>(&format!("/services/{}/keys?{query}", escaped(service))).await;
    let next = |next: &String| PageAddress::Objects {
        service: Some(service.to_owned()),
        prefix: prefix.to_owned(),
        after: Some(next.clone()),
    };
    Ok(PageContent::new(
        "Objects",
        html! {
            h1 { "Objects" }
            p class="chips" {
                @for known in &keyed {
                    @let place = PageAddress::Objects { service: Some(known.name.clone()), prefix: String::new(), after: None };
                    a class="chip" href=(place.address()) aria-current=[(known.name == service).then_some("true")] { (known.name) }
                }
            }
            form action="/ui/objects" class="filter" {
                input type="hidden" name="service" value=(service);
                input name="prefix" value=(prefix) aria-label="Key prefix" placeholder="key prefix"
                    autocomplete="off" spellcheck="false";
                button { "Find keys" }
            }
            (part(found, |found| html! {
                @if found.keys.is_empty() && found.next.is_none() { p { "No key of " (service) " with this prefix has state." } }
                ul class="keys" {
                    @for key in &found.keys {
                        li { (text::link(&PageAddress::Object { service: service.to_owned(), key: key.clone() }, key)) }
                    }
                }
                @if let Some(more) = found.next.as_ref().map(next) { p class="pages" { (text::link(&more, "Next page")) } }
            }))
            p class="faint" { "As a command: " code { "abide state keys " (text::operands(&[service])) } }
        },
    ))
}

pub(super) async fn one(api: &AdminClient, service: &str, key: &str) -> Result<PageContent, ApiError> {
    let state: State = api.get(&format!("/services/{}/state/{}", escaped(service), escaped(key))).await?;
    let filter = format!("service={} key={}", quoted(service), quoted(key));
    let found = api.get::<Invocations>(&format!("/invocations?filter={}&limit=50", escaped(&filter))).await;
    Ok(PageContent::new(
        format!("{service}/{key}"),
        html! {
            h1 { (text::link(&PageAddress::Objects { service: Some(service.to_owned()), prefix: String::new(), after: None }, service)) "/" (key) }
            @if state.fields.is_empty() && state.binary.is_empty() {
                p { "It has no state." }
            } @else {
                div class="wide" {
                    table class="fields stack" {
                        thead { tr { th { "Field" } th { "Value" } th { span class="unseen" { "Actions" } } } }
                        tbody {
                            @for (field, value) in &state.fields { (row(&state, field, value.get())) }
                            @for (field, value) in &state.binary {
                                tr { td { code { (field) } } td { span class="faint" { "binary, base64 " } (text::value(value)) } td {} }
                            }
                        }
                    }
                }
            }
            @if let Some(at) = state.expires_at { p class="faint" { "Unless it changes, the state expires " (text::time(at, TimeFormat::Due)) } }
            h2 { "Invocations" }
            (part(found, |found| html! {
                @if found.invocations.is_empty() { p { "No recorded calls." } } @else { (invocations::table(&found.invocations)) }
            }))
            p class="faint" { "As a command: " code { "abide state get " (text::operands(&[service, key])) } }
        },
    ))
}

fn row(state: &State, field: &str, value: &str) -> Markup {
    let about = |order| {
        [
            ("of", "field"),
            ("order", order),
            ("service", state.service.as_str()),
            ("key", state.key.as_str()),
            ("field", field),
            ("version", state.version.as_str()),
        ]
    };
    let back = PageAddress::Object { service: state.service.clone(), key: state.key.clone() }.address();
    let back = [("back", back.as_str())];
    let clear: Vec<_> = about("clear").into_iter().chain(back).collect();
    html! {
        tr {
            td { code { (field) } }
            td { (text::value(value)) }
            td class="acts" {
                details class="sure" {
                    summary { "Edit" }
                    form method="post" action="/ui/do" {
                        (hidden(&about("set"))) (hidden(&back))
                        label { "JSON" textarea name="value" rows="4" cols="40" spellcheck="false" { (value) } }
                        button class="strong" { "Save" }
                    }
                }
                (confirmed("Clear", &format!("Delete the field `{field}`?"), &clear))
            }
        }
    }
}
