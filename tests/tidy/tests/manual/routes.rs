//! Checks the routes that the pages name against the OpenAPI document and the page on the ingress.
//!
//! A test of abide-ingress compares that page with the parser of the ingress.

use serde_json::Value;

use super::{Page, assert_no_faults};
use crate::repository::read;

const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];

#[derive(Debug)]
struct Route {
    method: Option<String>,
    /// The path without its query. `{…}` stands for one segment, and a final `…` for any rest.
    path: String,
}

impl Route {
    fn new(method: Option<&str>, path: &str) -> Self {
        let path = path.split(['?', '\'', '"']).next().unwrap().to_owned();
        Self { method: method.map(str::to_owned), path }
    }

    /// Returns whether `named` is a request for this route.
    fn accepts(&self, named: &Self) -> bool {
        if self.method.is_some() && named.method.is_some() && self.method != named.method {
            return false;
        }
        if let Some(prefix) = named.path.strip_suffix('…')
            && self.path.starts_with(prefix)
        {
            return true;
        }
        let is_match = |(own, other): (&str, &str)| own == other || own.starts_with('{');
        let is_as_long = self.path.split('/').count() == named.path.split('/').count();
        is_as_long && self.path.split('/').zip(named.path.split('/')).all(is_match)
    }
}

fn admin_routes() -> Vec<Route> {
    let document: Value = serde_json::from_str(&read("ops/openapi.json")).unwrap();
    let mut routes = Vec::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let method = method.to_uppercase();
            let parameters = operation["parameters"].as_array().unwrap();
            let order = parameters.iter().find(|parameter| parameter["name"] == "order");
            // Each order for one invocation has its own row in the manual.
            match order.and_then(|order| order["schema"]["enum"].as_array()).filter(|_| method == "PATCH") {
                Some(orders) => {
                    let paths = orders.iter().map(|order| path.replace("{order}", order.as_str().unwrap()));
                    routes.extend(paths.map(|path| Route::new(Some(&method), &path)));
                }
                None => routes.push(Route::new(Some(&method), path)),
            }
        }
    }
    routes
}

fn ingress_routes() -> Vec<Route> {
    let mut routes = Vec::new();
    for named in named_routes(&Page::named("reference/ingress.md")) {
        if named.path.starts_with("/restate/") {
            for target in ["{target}", "{service}/{handler}", "{service}/{key}/{handler}"] {
                let path = named.path.replace("{target}", target);
                routes.push(Route::new(None, &path.replace("attach", "output")));
                routes.push(Route::new(None, &path));
            }
        }
    }
    routes
}

/// Returns the routes that the recipe for webhooks adds to its own program.
fn recipe_routes() -> Vec<Route> {
    let source = read("samples/tests/guides/webhook.rs");
    source.split(".route(\"").skip(1).map(|rest| Route::new(None, rest)).collect()
}

/// Returns whether `path` calls a handler or a transaction. The manual's services have capital letters.
fn is_call(path: &str) -> bool {
    path[1..].starts_with(|c: char| c.is_ascii_uppercase() || c == '{')
        || matches!(path, "/abide.transaction/run" | "/abide.transaction/run/send")
}

/// Returns the routes in spans such as `GET /now`, and in the URLs of a node's default ports.
fn named_routes(page: &Page) -> Vec<Route> {
    let mut routes = Vec::new();
    for snippet in page.snippets() {
        match snippet.split_once(' ') {
            Some((method, path)) if METHODS.contains(&method) && path.starts_with('/') => {
                routes.push(Route::new(Some(method), path));
            }
            _ if snippet.starts_with("/restate/") => routes.push(Route::new(None, &snippet)),
            _ => {}
        }
        let snippet = snippet.replace("$(cat ", "");
        let method = METHODS.into_iter().find(|method| snippet.contains(&format!("-X {method}")));
        for word in snippet.split(' ') {
            if let Some(start) = [":8080/", ":9070/"].into_iter().find_map(|port| word.find(port)) {
                routes.push(Route::new(method, &word[start + ":8080".len()..]));
            }
        }
    }
    routes.retain(|route| route.path != "/" && !is_call(&route.path));
    routes
}

fn unknown_routes(page: &Page, known: &[Route]) -> Vec<String> {
    let unknown = named_routes(page).into_iter().filter(|named| !known.iter().any(|route| route.accepts(named)));
    unknown.map(|route| route.path).collect()
}

#[test]
fn every_named_route_exists() {
    let known: Vec<_> = admin_routes().into_iter().chain(ingress_routes()).chain(recipe_routes()).collect();
    assert_no_faults("unknown routes", |page| unknown_routes(page, &known));
    let page = Page::with_text("`GET /now`, `PUT /now`, `/restate/stop`, `curl localhost:9070/invocations/1/halt`");
    assert_eq!(unknown_routes(&page, &known), ["/now", "/restate/stop", "/invocations/1/halt"]);
}

fn missing_admin_routes(page: &Page) -> Vec<Route> {
    let named = named_routes(page);
    let mut routes = admin_routes();
    routes.retain(|route| !named.iter().any(|named| named.method.is_some() && route.accepts(named)));
    routes
}

#[test]
fn every_admin_route_is_on_its_page() {
    let mut page = Page::named("reference/admin-api.md");
    let missing = missing_admin_routes(&page);
    assert!(missing.is_empty(), "{} lacks {missing:#?}", page.file);

    page.text = page.text.replace("DELETE /auth", "");
    assert_eq!(missing_admin_routes(&page).len(), 1);
}
