//! The list of services and deployments.

use abide_api::{Deployment, Deployments, NATIVE_DEPLOYMENT, Service, Services};
use maud::{Markup, html};

use super::PageContent;
use crate::act::{Subject, call};
use crate::address::Address;
use crate::api::ApiError;
use crate::visit::Visit;
use crate::widget::{self, icon};
use crate::{filter, text};

pub(super) const REGISTER: &str = "abide deployments register http://localhost:9080";

pub(super) async fn page(visit: &Visit) -> Result<PageContent, ApiError> {
    let services = visit.api.get::<Services>("/services").await?.services;
    let deployments =
        widget::or_error(visit.api.get("/deployments").await, |Deployments { mut deployments, .. }| {
            deployments.retain(|deployment| deployment.id != NATIVE_DEPLOYMENT);
            if deployments.is_empty() {
                return widget::empty(
                    icon::SERVERS,
                    "No deployments.",
                    html! { "Register a service in any language:" (widget::command(REGISTER)) },
                );
            }
            widget::table(
                &[("Address", "w-target"), ("Services", ""), ("SDK", "w-xl"), ("Registered", "w-m")],
                deployments.iter().map(deployment),
            )
        });
    let may_call = visit.may(Subject::Handler.route());
    let row = |service: &Service| {
        html! {
            tr {
                td class="title" {
                    (widget::row_link(&Address::service(&service.name), &service.name))
                    @if let Some(about) = &service.documentation { small { (text::prose(about.lines().next().unwrap_or_default())) } }
                }
                td { span class="tag" { (service.kind.word()) } }
                td class="wide" { div class="actions handlers" { @for handler in &service.handlers {
                    @if may_call { (call::action(visit, &service.name, &handler.name).opens(&handler.name)) } @else { code class="tag" { (handler.name) } }
                } } }
            }
        }
    };
    let body = html! {
        (widget::heading("Services", text::count(services.len() as u64, "service"), ""))
        section class="card" {
            @if services.is_empty() { (widget::empty(icon::CODE, "No services yet.", "Bind one in your program, or register a deployment.")) }
            @else { (widget::table(&[("Service", ""), ("Kind", "w-m"), (if may_call { "Call a handler" } else { "Handlers" }, "")], services.iter().map(row))) }
        }
        (widget::card("Deployments", "", deployments))
    };
    Ok(PageContent::new("Services", body))
}

fn deployment(deployment: &Deployment) -> Markup {
    html! {
        tr {
            td class="title" {
                (widget::row_link(&Address::list(&filter::with("", "deployment", &deployment.id)), &deployment.uri))
                small class="id" { (deployment.id) }
            }
            td class="wide" { div class="actions" { @for deployed in &deployment.services {
                a href=(Address::service(&deployed.service.name)) { (deployed.service.name) }
                @if deployed.current.as_ref() != Some(&deployment.id) { span class="tag" { "superseded" } }
            } } }
            td { (deployment.sdk_version.as_deref().unwrap_or_default()) }
            td class="hint" { @if let Some(at) = deployment.created_at { (text::ago(at)) } }
        }
    }
}
