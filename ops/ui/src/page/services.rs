//! The pages of services, with their handlers and options.

use abide_api::{Deployments, Handler, Limits, NATIVE_DEPLOYMENT, RetryPolicy, Service, Services};
use maud::{Markup, html};

use super::{PageContent, part};
use crate::address::{PageAddress, quoted};
use crate::api::{AdminClient, ApiError, escaped};
use crate::controls::hidden;
use crate::text::TimeFormat;
use crate::{form, text};

pub(super) async fn list(api: &AdminClient) -> Result<PageContent, ApiError> {
    let services: Services = api.get("/services").await?;
    let deployments = api.get::<Deployments>("/deployments").await;
    Ok(PageContent::new(
        "Services",
        html! {
            h1 { "Services" }
            @if services.services.is_empty() { p { "No services yet." } }
            div class="cards" {
                @for service in &services.services {
                    section class="card" {
                        h2 { (text::link(&PageAddress::Service { name: service.name.clone() }, &service.name)) " " span class="faint" { (service.kind.word()) } }
                        @if let Some(words) = &service.documentation { p { (words) } }
                        p { @for handler in &service.handlers { code { (handler.name) } " " } }
                    }
                }
            }
            h2 { "Deployments" }
            (part(deployments, |found| deployment_table(&found)))
            p class="faint" { "As a command: " code { "abide deployments register http://localhost:9080" } }
        },
    ))
}

fn deployment_table(found: &Deployments) -> Markup {
    let remote: Vec<_> = found.deployments.iter().filter(|deployment| deployment.id != NATIVE_DEPLOYMENT).collect();
    html! {
        @if remote.is_empty() { p { "No deployments. All services are compiled into the node." } } @else {
            div class="wide" {
                table class="stack" {
                    thead { tr { th { "Address" } th { "Services" } th { "SDK" } th { "Registered" } } }
                    tbody {
                        @for deployment in remote {
                            tr {
                                td { (deployment.uri) br; span class="faint" { (deployment.id) } }
                                td {
                                    @for service in &deployment.services {
                                        (text::link(&PageAddress::Service { name: service.service.name.clone() }, &service.service.name))
                                        @if service.current.as_ref() != Some(&deployment.id) { " " span class="faint" { "superseded" } }
                                        " "
                                    }
                                }
                                td { (deployment.sdk_version.as_deref().unwrap_or_default()) }
                                td { @if let Some(at) = deployment.created_at { (text::time(at, TimeFormat::Ago)) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

pub(super) async fn one(api: &AdminClient, name: &str) -> Result<PageContent, ApiError> {
    let service: Service = api.get(&format!("/services/{}", escaped(name))).await?;
    let kind = service.kind;
    Ok(PageContent::new(
        service.name.clone(),
        html! {
            h1 { (service.name) " " span class="faint" { (kind.word()) } }
            @if let Some(words) = &service.documentation { p { (words) } }
            p {
                (text::link(&PageAddress::list(format!("service={}", quoted(name))), "Show invocations"))
                @if kind.is_keyed() {
                    " · " (text::link(&PageAddress::Objects { service: Some(name.to_owned()), prefix: String::new(), after: None }, "Show objects"))
                }
            }
            div class="wide" {
                table class="stack" {
                    thead { tr { th { "Handler" } th { "Access" } th { "About" } th { "Limits" } th { span class="unseen" { "Actions" } } } }
                    tbody { @for handler in &service.handlers { (row(&service, handler)) } }
                }
            }
            h2 { "Settings" }
            dl {
                dt { "Keep results for" } dd { (service.idempotency_retention) }
                dt { "Keep journals for" } dd { (service.journal_retention) }
                dt { "Retries" } dd { (policy(&service.retry_policy)) }
                @if let Some(version) = &service.version { dt { "Version" } dd { (version) } }
                @if let Some(ttl) = &service.state_ttl { dt { "State expires after" } dd { (ttl) } }
                @if service.limits != Limits::default() { dt { "Limits" } dd { (limits(&service.limits)) } }
            }
        },
    ))
}

fn row(service: &Service, handler: &Handler) -> Markup {
    let list = PageAddress::list(format!("service={} handler={}", quoted(&service.name), quoted(&handler.name)));
    html! {
        tr {
            td { (text::link(&list, &handler.name)) @if !handler.public { " " span class="faint" { "private" } } }
            td { (handler.kind.map_or("", |kind| kind.word())) }
            td class="why" { (handler.documentation.as_deref().unwrap_or_default()) }
            td { (limits(&handler.limits)) }
            td class="acts" { (call(service, handler)) }
        }
    }
}

/// Renders a form that invokes a handler and then opens the invocation.
fn call(service: &Service, handler: &Handler) -> Markup {
    let back = PageAddress::Service { name: service.name.clone() }.address();
    let (of, name) = (service.name.as_str(), handler.name.as_str());
    let about = [("of", "handler"), ("service", of), ("handler", name), ("back", back.as_str())];
    html! {
        details class="sure" {
            summary { "Call" }
            form method="post" action="/ui/do" {
                (hidden(&about))
                @if service.kind.is_keyed() { label { "Key " input name="key" required autocomplete="off"; } }
                @match &handler.input_json_schema {
                    Some(schema) => (form::render(schema)),
                    None if handler.input_description == "none" => {}
                    None => label { "Argument" textarea name="value" rows="4" cols="40" spellcheck="false" placeholder="JSON" {} },
                }
                button class="strong" { "Call " (name) }
            }
        }
    }
}

fn limits(limits: &Limits) -> Markup {
    let parts = [
        limits.rate.clone(),
        limits.key_rate.as_ref().map(|rate| format!("{rate} for each key")),
        limits.concurrency.map(|most| format!("{most} at the same time")),
        limits.priority.as_ref().map(|priority| format!("priority {priority}")),
    ];
    html! { (parts.into_iter().flatten().collect::<Vec<_>>().join(", ")) }
}

fn policy(policy: &RetryPolicy) -> Markup {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let last = match policy.on_max_attempts.as_deref() {
        Some("Pause") => "pause",
        _ => "fail",
    };
    html! {
        "first after " (text(&policy.initial_interval)) ", then up to " (text(&policy.max_interval))
        @match policy.max_attempts {
            Some(most) => { ", " (most) " attempts, then " (last) }
            None => { ", unlimited attempts" }
        }
    }
}
