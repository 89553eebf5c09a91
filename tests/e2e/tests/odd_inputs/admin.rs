//! Derives the requests of the admin API from its route table, so that a new route or field needs no change here.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use abide_api::{CONDITIONS, ROUTES, Route};
use schemars::SchemaGenerator;
use serde_json::{Value, json};

use super::template::RequestTemplate;

/// A parameter with one of these words in its name may make the node connect somewhere, so it gets no odd values.
const ADDRESS_WORDS: &[&str] = &[
    "addr",
    "address",
    "arn",
    "broker",
    "brokers",
    "endpoint",
    "host",
    "properties",
    "servers",
    "source",
    "uri",
    "url",
];

/// The filters on these columns become bounds of stored keys.
const SQL_CONDITIONS: &[&str] = &[
    "state WHERE service_name = '<service>' AND service_key = '<key>'",
    "state WHERE service_name = 'Shelf' AND service_key LIKE '<key>%'",
    "entries WHERE service_name = 'Shelf' AND field = '<field>' AND entry_key = '\"<key>\"'",
    "entries WHERE service_name = 'Shelf' AND entry_index = <#index>",
    "\"state_Shelf\" WHERE label = '<label>'",
    "sys_promise WHERE service_name = '<service>' AND service_key = '<key>'",
    "sys_invocation WHERE id = '<invocations.id>'",
    "sys_invocation WHERE target_service_name = '<service>' AND target_service_key = '<key>'",
    "sys_invocation WHERE target LIKE '<service>/%'",
];

/// Requests whose values have a syntax of their own, or that the table does not list.
const OTHER_REQUESTS: &[&str] = &[
    "GET /invocations?filter=service%3D<service>+key%3D<key>+handler%3D<handler>",
    "GET /services/Shelf/state/a/entries/items?from=%22<from>%22",
    "GET /ui/find?q=<text>",
    "GET /ui/invocations?q=<text>&after=<after>",
    "GET /ui/invocations/<invocations.id>?from=<#from>&step=<step>",
    "GET /ui/objects?service=<service>&prefix=<prefix>&after=<after>",
    "GET /ui/objects/<service>/<key>?collection=<collection>&after=<after>",
    "GET /ui/services/<service>?range=<range>",
];

fn is_address(name: &str) -> bool {
    name.split('_').any(|word| ADDRESS_WORDS.contains(&word))
}

/// Returns the templates of all routes. `listener` is the only address that they name.
pub(super) fn templates(listener: SocketAddr) -> Vec<RequestTemplate> {
    let mut templates = Vec::from_iter(OTHER_REQUESTS.iter().map(|request| RequestTemplate::admin(request)));
    for condition in CONDITIONS {
        templates.push(RequestTemplate::admin(&format!("GET /invocations?filter={condition}%3D<value>")));
    }
    for condition in SQL_CONDITIONS {
        let body = json!({ "query": format!("SELECT 1 FROM {condition}") });
        templates.push(RequestTemplate::admin("POST /query").body(body));
    }

    // The other routes need what these create, and must run before it is deleted.
    let mut routes = ROUTES.to_vec();
    routes.sort_by_key(|route| match route.method {
        "put" | "post" => 0,
        "delete" => 2,
        _ => 1,
    });
    for route in &routes {
        if route.orders.is_empty() {
            templates.extend(route_templates(route, route.path, listener));
        }
        for order in route.orders {
            templates.extend(route_templates(route, &route.path.replace("{order}", order.word()), listener));
        }
    }
    templates
}

/// Returns a change of each setting in `settings`, followed by its reset.
pub(super) fn setting_templates(settings: &Value) -> Vec<RequestTemplate> {
    let mut templates = Vec::new();
    for setting in settings["settings"].as_array().unwrap() {
        let name = setting["name"].as_str().unwrap();
        if is_address(name) {
            continue;
        }
        for value in ["<value>", "<#value>"] {
            templates
                .push(RequestTemplate::admin(&format!("PUT /cluster/settings/{name}")).body(json!({ "value": value })));
        }
        templates.push(RequestTemplate::admin(&format!("DELETE /cluster/settings/{name}")));
    }
    templates
}

/// Returns the smallest valid request, and one more for each optional parameter.
fn route_templates(route: &Route, path: &str, listener: SocketAddr) -> Vec<RequestTemplate> {
    let mut smallest = RequestTemplate::admin(&format!("{} {}", route.method, path_template(path)));
    let mut templates = Vec::new();
    if let Some(document) = route.body {
        let mut generator = SchemaGenerator::default();
        let schema = document(&mut generator).to_value();
        let bodies = BodyTemplates { definitions: generator.take_definitions(false).into() };
        let name = route.path.rsplit('/').next().unwrap().trim_matches(['{', '}']);

        let needed = needed_fields(route, listener);
        for mut body in bodies.of(&schema, name) {
            for (field, value) in needed.as_object().unwrap() {
                if body.get(field).is_none() || is_address(field) {
                    body[field] = value.clone();
                }
            }
            templates.push(smallest.clone().body(body));
        }
        smallest = templates[0].clone();
    } else {
        templates.push(smallest.clone());
    }

    for (name, _) in route.query.iter().filter(|(name, _)| !is_address(name)) {
        let mut template = smallest.clone();
        template.target = format!("{}?{name}=<query.{name}>", smallest.target);
        templates.push(template);
    }

    let mut varied = BTreeSet::new();
    for template in &mut templates {
        template.fixed.clone_from(&varied);
        varied.extend(template.parameters());
    }
    templates
}

/// Names each parameter after the segment before it, as in `/services/<services.name>`.
fn path_template(path: &str) -> String {
    let mut template = String::new();
    let mut previous = "";
    for segment in path.split('/').skip(1) {
        template.push('/');
        if let Some(name) = segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
            template.extend(["<", previous, ".", name, ">"]);
        } else {
            template.push_str(segment);
            previous = segment;
        }
    }
    template
}

/// Returns the addresses of a route, and the fields that it needs although its schema makes them optional.
fn needed_fields(route: &Route, listener: SocketAddr) -> Value {
    match route.path {
        "/deployments" => json!({ "uri": format!("http://{listener}") }),
        "/kafka-clusters" | "/kafka-clusters/{name}" => json!({ "properties": { "bootstrap.servers": listener } }),
        // The authority is the name of the Kafka cluster.
        "/subscriptions" => json!({ "source": "kafka://a/<topic>" }),
        "/schedules/{name}" => {
            json!({ "service": "Shelf", "key": "b", "handler": "stock", "input": "a", "every": "1h" })
        }
        "/services/{name}/handlers/{handler}/invoke" => json!({ "key": "b", "input": "a" }),
        _ => json!({}),
    }
}

struct BodyTemplates {
    definitions: Value,
}

impl BodyTemplates {
    /// Returns the smallest value of `schema`, and then one for each optional part. `name` is its placeholder.
    fn of(&self, schema: &Value, name: &str) -> Vec<Value> {
        if let Some(reference) = schema["$ref"].as_str() {
            return self.of(&self.definitions[reference.rsplit('/').next().unwrap()], name);
        }
        if schema["properties"].is_object() {
            return self.of_struct(schema, name);
        }
        if let Some(alternatives) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
            return alternatives.iter().flat_map(|alternative| self.of(alternative, name)).collect();
        }
        if let Some(constant) = schema.get("const") {
            return vec![constant.clone()];
        }

        // An optional type is a list that ends with `null`.
        match schema["type"].as_str().or(schema["type"][0].as_str()) {
            Some("array") => self.of(&schema["items"], name).into_iter().map(|item| json!([item])).collect(),
            Some("object") => {
                let values = self.of(&schema["additionalProperties"], &format!("{name}.value"));
                values.into_iter().map(|value| json!({ format!("<{name}.name>"): value })).collect()
            }
            Some("boolean") => vec![json!(false), json!(true)],
            Some("integer" | "number") => vec![json!(format!("<#{name}>"))],
            _ => vec![json!(format!("<{name}>"))],
        }
    }

    fn of_struct(&self, schema: &Value, name: &str) -> Vec<Value> {
        let required = schema["required"].as_array().cloned().unwrap_or_default();
        let mut smallest = json!({});
        let mut additions = Vec::new();
        for (field, schema) in schema["properties"].as_object().unwrap() {
            if is_address(field) {
                continue;
            }
            let mut values = self.of(schema, &format!("{name}.{field}"));
            if required.contains(&json!(field)) {
                smallest[field] = values.remove(0);
            }
            values.retain(|value| *value != json!(false));
            additions.extend(values.into_iter().map(|value| (field, value)));
        }

        let mut bodies = vec![smallest.clone()];
        for (field, value) in additions {
            let mut body = smallest.clone();
            body[field] = value;
            bodies.push(body);
        }
        bodies
    }
}
