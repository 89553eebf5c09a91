//! The list of services and deployments.

use abide_api::{Deployment, Deployments, NATIVE_DEPLOYMENT, Now, ProblemRow, Service, Services};
use maud::{Html, html};

use super::{PageContent, subscriptions};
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
    let now = visit.now().await.ok();
    let subscriptions = subscriptions::card(visit).await;
    let may_call = visit.may(Subject::Handler.route());
    let row = |service: &Service| {
        html! {
            tr {
                td class="title" {
                    (widget::row_link(&Address::service(&service.name), &service.name)) " " span class="tag" { (service.kind.word()) }
                    @if let Some(about) = &service.documentation { small { (text::prose(about.lines().next().unwrap_or_default())) } }
                }
                (health(&service.name, now))
                td class="wide apart" { div class="actions handlers" { @for handler in &service.handlers {
                    @if may_call { (call::action(visit, &service.name, &handler.name).opens(&handler.name)) } @else { code class="tag" { (handler.name) } }
                } } }
            }
        }
    };
    let body = html! {
        (widget::heading("Services", text::count(services.len() as u64, "service"), ""))
        section class="card" {
            @if services.is_empty() { (widget::empty(icon::CODE, "No services yet.", "Bind one in your program, or register a deployment.")) }
            @else { (widget::table(&[("Service", ""), ("Status", "w-l"), ("Unfinished", "w-s number"), (if may_call { "Call a handler" } else { "Handlers" }, "apart")], services.iter().map(row))) }
        }
        (widget::card("Deployments", "", deployments))
        (subscriptions)
    };
    Ok(PageContent::new("Services", body))
}

/// Renders the cells with a service's problems and unfinished invocations.
fn health(service: &str, now: Option<&Now>) -> Html {
    let Some(now) = now.filter(|now| now.not_ready.is_none() && now.silent.is_empty() && now.problems_omitted == 0)
    else {
        return html! { td class="hint" colspan="2" { "Unknown" } };
    };
    // A hold without a service covers all of them.
    let applies =
        |problem: &&ProblemRow| problem.service.as_ref().map_or(problem.hold.is_some(), |name| name == service);
    let problems: Vec<_> = now.problems.iter().filter(applies).collect();
    let unfinished =
        now.handlers.iter().filter(|handler| handler.service == service).map(|handler| handler.total()).sum();
    html! {
        td {
            @if let Some(worst) = problems.first() {
                a href="/ui" { (widget::badge(super::cluster::tone(worst.severity), &text::count(problems.len() as u64, "problem"))) }
            } @else { (widget::badge("good", "No problems")) }
        }
        td class="number" data-label="Unfinished" { (text::number(unfinished)) }
    }
}

fn deployment(deployment: &Deployment) -> Html {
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
