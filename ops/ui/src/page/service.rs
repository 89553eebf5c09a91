//! The page of a service. The parameter `handler` narrows its charts and calls to one handler.

use abide_api::{Handler, History, Limits, Now, RetryPolicy, Series, Service};
use maud::{Html, html};

use super::{PageContent, feeds, indexes, invocations};
use crate::act::call;
use crate::address::Address;
use crate::api::ApiError;
use crate::visit::Visit;
use crate::widget::holds::PageHolds;
use crate::widget::{self, chart, signals};
use crate::{filter, text};

const RECENT_MAX: usize = 10;

pub(super) async fn page(visit: &Visit, name: &str) -> Result<PageContent, ApiError> {
    let service: Service = visit.api.get(Address::new("/services").join(name)).await?;
    let selected = visit.here.get("handler");
    let filter = filter::handler(name, selected);
    let indexes = async { if service.kind.is_keyed() { indexes::fetch(visit, name).await } else { Ok(Vec::new()) } };
    let feed = feeds::card(visit, &service);
    let (history, recent, indexes, feed) = tokio::join!(
        chart::history(visit, name),
        invocations::fetch(visit, &filter, "", "", RECENT_MAX),
        indexes,
        feed
    );
    let holds = PageHolds::fetch(visit, &service.name, None).await;
    let series =
        |name: &str| Some(&history.as_ref().ok()?.handlers.iter().find(|handler| handler.handler == name)?.series);
    let columns: Vec<_> = [("Handler", "")].into_iter().chain(signals::COLUMNS).chain([("", "w-m")]).collect();
    let now = visit.now().await.ok();
    let rows = service.handlers.iter().map(|handler| row(visit, name, handler, history.as_ref().ok(), now, &holds));
    let actions = html! {
        @if service.kind.is_keyed() { a class="button" href=(Address::objects(name)) { "Show objects" } }
        (holds.switch(None))
        (chart::range_picker(&visit.here))
    };
    let about = text::prose(service.documentation.as_deref().unwrap_or_default());
    let idle = Series::default();
    let body = html! {
        (widget::parent("Services", &Address::new("/ui/services")))
        (widget::heading(html! { (name) " " span class="tag" { (service.kind.word()) } }, html! { p { (about) } }, actions))
        (holds.card())
        section class="card" {
            nav class="tabs" aria-label="Handler" {
                (widget::choice(&visit.here.with("handler", ""), selected.is_empty(), "All handlers"))
                @for Handler { name, .. } in &service.handlers { (widget::choice(&visit.here.with("handler", name), name == selected, name)) }
            }
            @match &history {
                Ok(history) => (chart::charts(history, if selected.is_empty() { &history.all } else { series(selected).unwrap_or(&idle) })),
                Err(error) => (widget::error(error)),
            }
        }
        (widget::card("Handlers", "", widget::table(&columns, rows)))
        (indexes::card(visit, indexes))
        (feed)
        (widget::card(html! { "Recent calls" @if !selected.is_empty() { " of " (selected) } }, "", invocations::excerpt(recent, &Address::list(&filter))))
        (settings(&service))
    };
    Ok(PageContent::new(name, body))
}

fn row(
    visit: &Visit,
    service: &str,
    handler: &Handler,
    history: Option<&History>,
    now: Option<&Now>,
    holds: &PageHolds<'_>,
) -> Html {
    let mut current = now.iter().flat_map(|now| &now.handlers);
    let backlog =
        current.find(|it| it.service == service && it.handler == handler.name).and_then(|it| it.backlog.as_ref());
    html! {
        tr {
            td class="title wide" {
                (widget::row_link(&visit.here.with("handler", &handler.name), &handler.name))
                @if let Some(kind) = handler.kind { " " span class="tag" { (kind.word()) } }
                @if handler.turn { " " span class="tag" { "turn" } }
                @if !handler.public { " " span class="tag" { "private" } }
                @for limit in limits(&handler.limits) { " " span class="tag" { (limit) } }
                @if let Some(about) = &handler.documentation { small { (text::prose(about)) } }
            }
            (signals::cells(service, &handler.name, history, backlog))
            td class="end" { div class="actions" {
                (call::action(visit, service, &handler.name).opens("Call"))
                (widget::more(holds.switch(Some(&handler.name))))
            } }
        }
    }
}

fn settings(service: &Service) -> Html {
    let limits = limits(&service.limits);
    html! {
        section class="card padded" {
            h2 { "Settings" }
            dl {
                dt { "Keep results for" } dd { (retention(&service.idempotency_retention)) }
                dt { "Keep journals for" } dd { (retention(&service.journal_retention)) }
                dt { "Retries" } dd { (policy(&service.retry_policy)) }
                @if let Some(version) = &service.version {
                    dt { "Code version" }
                    dd { a href=(Address::list(&filter::with(&filter::handler(&service.name, ""), "version", version))) { (version) } }
                }
                @if let Some(ttl) = &service.state_ttl { dt { "State expires after" } dd { (text::duration_in_words(ttl)) } }
                @if !limits.is_empty() { dt { "Limits" } dd { (limits.join(", ")) } }
            }
        }
    }
}

fn retention(duration: &str) -> String {
    if duration == "0s" { "Not stored".to_owned() } else { text::duration_in_words(duration) }
}

fn limits(limits: &Limits) -> Vec<String> {
    let parts = [
        limits.rate.clone(),
        limits.key_rate.as_ref().map(|rate| format!("{rate} for each key")),
        limits.concurrency.map(|most| format!("{most} at the same time")),
        limits.priority.as_ref().map(|priority| format!("priority {priority}")),
    ];
    parts.into_iter().flatten().collect()
}

fn policy(policy: &RetryPolicy) -> Html {
    html! {
        @if let Some(first) = &policy.initial_interval { "First after " (first) ". " }
        @if let Some(longest) = &policy.max_interval { "At most " (longest) " apart. " }
        @match policy.max_attempts {
            Some(most) => { (if policy.on_max_attempts.as_deref() == Some("Pause") { "Pause" } else { "Fail" }) " after " (most) " attempts." }
            None => { "Unlimited attempts." }
        }
    }
}
