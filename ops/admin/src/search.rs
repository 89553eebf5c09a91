//! Finds the services, objects and schedules for the text of a search box.

use abide_api::{ObjectName, SearchResults, input, search_filter};
use abide_engine::engine::{Engine, SCHEDULES_PER_PAGE_MAX};
use abide_model::text::without_bom;
use abide_sdk::service::ServiceDescriptor;
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;

use super::answer::{self, AdminError};
use super::request::{self, Parameters};

/// The maximum number of results of each kind.
const RESULTS_MAX: usize = 10;
/// The maximum number of services whose keys are searched.
const KEYED_SERVICES_MAX: usize = 32;
const SCHEDULE_PAGES_MAX: usize = 20;

pub(super) fn routes() -> Router<Engine> {
    Router::new().route("/search", get(search))
}

async fn search(State(engine): State<Engine>, parameters: Parameters) -> Result<Response, AdminError> {
    let text = parameters.get("text").unwrap_or_default();
    let mut found = SearchResults { filter: search_filter(&text), ..SearchResults::default() };
    request::filter(&found.filter)?;
    let text = without_bom(&text).trim();
    // Text that is a filter already selects only invocations.
    if text != found.filter {
        let text = input::unquote(text);
        let services: Vec<_> = engine.registry().services().collect();
        let services: Vec<_> = services.iter().map(|service| service.descriptor()).collect();
        let lower = text.to_lowercase();
        for service in &services {
            let handlers = || service.handlers.iter().flat_map(|handler| handler.names());
            let mut targets =
                service.names().flat_map(|name| handlers().map(move |handler| format!("{name}/{handler}")));
            if targets.any(|target| target.to_lowercase().contains(&lower)) {
                found.services.push(service.name.clone());
            }
        }
        add_objects(&engine, &services, text, &mut found).await?;
        add_schedules(&engine, &lower, &mut found).await?;
    }
    found.more |= found.services.len().max(found.objects.len()).max(found.schedules.len()) > RESULTS_MAX;
    found.services.truncate(RESULTS_MAX);
    found.objects.truncate(RESULTS_MAX);
    found.schedules.truncate(RESULTS_MAX);
    Ok(answer::json(&found))
}

async fn add_objects(
    engine: &Engine,
    services: &[&ServiceDescriptor],
    text: &str,
    found: &mut SearchResults,
) -> Result<(), AdminError> {
    let mut prefixes = Vec::new();
    for service in services.iter().filter(|service| service.kind.is_keyed()) {
        match text.split_once('/').filter(|(name, _)| service.names().any(|known| known.eq_ignore_ascii_case(name))) {
            Some((_, rest)) => {
                let target = rest.rsplit_once('/').filter(|(_, last)| service.handler_index(last).is_some());
                prefixes.insert(0, (&service.name, target.map_or(rest, |(key, _)| key)));
            }
            None => prefixes.push((&service.name, text)),
        }
    }
    found.more |= prefixes.len() > KEYED_SERVICES_MAX;
    for (service, prefix) in prefixes.into_iter().take(KEYED_SERVICES_MAX) {
        let page = engine.inspection().sorted_keys(service, prefix, RESULTS_MAX, None).await?;
        found.more |= page.next.is_some();
        found.objects.extend(page.items.into_iter().map(|key| ObjectName { service: service.clone(), key }));
    }
    // Exact matches come first.
    found.objects.sort_by_key(|object| object.key != text);
    Ok(())
}

async fn add_schedules(engine: &Engine, lower: &str, found: &mut SearchResults) -> Result<(), AdminError> {
    let mut after: Option<String> = None;
    for _ in 0..SCHEDULE_PAGES_MAX {
        let page = engine.schedules().list(after.as_deref(), SCHEDULES_PER_PAGE_MAX).await?;
        for schedule in &page {
            let it = schedule.definition();
            let key = it.key.map(|key| key + "/").unwrap_or_default();
            let target = format!("{}/{key}{}", it.service, it.handler);
            if [&it.name, &target].iter().any(|text| text.to_lowercase().contains(lower)) {
                found.schedules.push(it.name.clone());
            }
            after = Some(it.name);
        }
        if page.len() < SCHEDULES_PER_PAGE_MAX {
            after = None;
            break;
        }
    }
    found.more |= after.is_some();
    found.schedules.sort_unstable();
    Ok(())
}
