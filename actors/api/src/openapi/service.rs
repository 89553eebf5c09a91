//! The OpenAPI description of a service.
//!
//! Generators of types drop extensions, so the TypeScript client derives the kind of a handler from standard fields.
//! Only a read has a `get` operation, only a stream has an `offset`, and only the run of a workflow has no idempotency
//! key. Only a handler with presence has a path below `/restate/live/set`.

use serde_json::{Map, Value, json};

use super::components::SharedTypes;
use super::extract::{PayloadSide, extract};
use super::names::GeneratedNames;
use super::{content, document};
use crate::{Handler, HandlerKind, Service};

const BYTES: &str = "application/octet-stream";
pub(super) const EVENT_STREAM: &str = "text/event-stream";

/// The response of a native read handler to a GET request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadKind {
    /// Its result, which clients can also watch.
    Value,
    /// The entries of its log.
    Stream,
    /// Like [`ReadKind::Value`], and clients can also join as members.
    Presence {
        /// The JSON Schema of a member's value.
        value: Value,
    },
}

/// Describes the public handlers of a service, served at `ingress`. `read_kind` classifies a handler by its name.
#[must_use]
pub fn service(service: &Service, ingress: &str, read_kind: impl Fn(&str) -> Option<ReadKind>) -> Value {
    let mut types = Vec::new();
    let accepted = extract(&accepted_schema(), "send", PayloadSide::Output, &mut types);
    let mut described = Vec::new();
    for handler in service.handlers.iter().filter(|handler| handler.public) {
        let mut extracted = |schema: Option<&Value>, side| Some(extract(schema?, &handler.name, side, &mut types));
        let input = extracted(handler.input_json_schema.as_ref(), PayloadSide::Input);
        let output = extracted(handler.output_json_schema.as_ref(), PayloadSide::Output);

        let mut kind = read_kind(&handler.name);
        if let Some(ReadKind::Presence { value }) = &mut kind {
            *value = extract(value, &format!("{} value", handler.name), PayloadSide::Input, &mut types);
        }
        described.push((Operations { handler, is_keyed: service.kind.is_keyed(), input, output }, kind));
    }
    let types = SharedTypes::new(&types);
    let accepted = types.link(accepted);

    let mut paths = Map::new();
    for (mut operations, kind) in described {
        operations.input = operations.input.map(|schema| types.link(schema));
        operations.output = operations.output.map(|schema| types.link(schema));
        let of = &service.name;
        let name = &operations.handler.name;
        let target = if service.kind.is_keyed() { format!("{of}/{{key}}/{name}") } else { format!("{of}/{name}") };
        let mut call = json!({ "post": operations.call() });
        match kind {
            Some(ReadKind::Value) => call["get"] = operations.read(),
            Some(ReadKind::Stream) => call["get"] = operations.stream(&types),
            Some(ReadKind::Presence { value }) => {
                call["get"] = operations.read();
                // All handlers share this route. Clients do not send a fragment, so it can tell their types apart.
                let set = operations.set(&format!("/{target}"), &types.link(value));
                paths.insert(format!("/restate/live/set#{of}/{name}"), json!({ "post": set }));
            }
            None => {}
        }
        paths.insert(format!("/restate/send/{target}"), json!({ "post": operations.send(&accepted) }));
        paths.insert(format!("/restate/call/{target}"), call);
    }
    let version = service.version.clone().unwrap_or_else(|| service.revision.to_string());
    let about = service.documentation.as_deref().unwrap_or_default();
    let mut document = document(&service.name, about, &version, paths, types.schemas);
    distinguish_operations(&mut document);
    // The empty alternative applies to nodes that require no token.
    document["security"] = json!([{ "token": [] }, {}]);
    document["components"]["securitySchemes"] = json!({ "token": { "type": "http", "scheme": "bearer" } });
    document["servers"] = json!([{ "url": ingress.trim_end_matches('/') }]);
    document
}

/// Describes the requests that reach one handler.
struct Operations<'a> {
    handler: &'a Handler,
    is_keyed: bool,
    /// The schema of the argument.
    input: Option<Value>,
    /// The schema of the result.
    output: Option<Value>,
}

impl Operations<'_> {
    fn call(&self) -> Value {
        let mut call = self.post(&self.handler.name, None);
        call["responses"] = self.result();
        call
    }

    fn send(&self, accepted: &Value) -> Value {
        let delay = query("delay", "The delay before the start, such as `10s`");
        let mut send = self.post(&format!("{}_send", self.handler.name), Some(delay));
        send["responses"] = json!({
            "202": { "description": "Accepted: the response contains the `invocationId`", "content": content(accepted.clone()) },
            "default": { "description": "The request was refused" },
        });
        send
    }

    fn read(&self) -> Value {
        // It is a string, because generators skip a parameter with `content`, or do not encode it as JSON.
        let argument = body(&self.handler.input_description, self.input.as_ref()).map(|_| {
            let mut argument = query("argument", "The body of the POST request, as JSON");
            argument["required"] = self.input.is_some().into();
            argument
        });
        let mut read = self.operation(&format!("{}.read", self.handler.name), argument);
        read["responses"] = self.result();
        read["responses"]["200"]["content"][EVENT_STREAM] = json!({ "schema": { "type": "string" } });
        read
    }

    fn stream(&self, types: &SharedTypes) -> Value {
        let parameters = [
            query("offset", "`-1` for the oldest entry, `now`, or the `Stream-Next-Offset` of a response"),
            query("live", "`long-poll` or `sse`, to wait for entries"),
        ];
        let entries = self.output.as_ref().and_then(|page| types.resolve(page).pointer("/properties/entries"));
        let mut page = content(entries.cloned().unwrap_or_else(|| json!({ "type": "array", "items": {} })));
        page[EVENT_STREAM] = json!({ "schema": { "type": "string" } });
        let mut stream = self.operation(&format!("{}.stream", self.handler.name), parameters);
        stream["responses"] = json!({
            "200": { "description": "The entries after the offset", "content": page },
            "204": { "description": "A long poll found no entries" },
            "default": { "description": "The handler failed, the offset is gone, or the request was refused" },
        });
        stream
    }

    /// Describes the request that replaces a member's `value`. `path` is the template of the joined path.
    fn set(&self, path: &str, value: &Value) -> Value {
        let body = json!({
            "type": "object",
            "required": ["join", "secret", "sequence", "value"],
            "properties": {
                "join": { "type": "string", "description": format!("The joined path: `{path}`") },
                "secret": { "type": "string", "description": "The secret with which the member has joined" },
                "sequence": { "type": "integer", "description": "A number that rises with each new value" },
                "value": value,
            },
        });
        json!({
            "operationId": format!("{}.set", self.handler.name),
            "summary": "Replaces the value of a member that has joined through `/restate/live`",
            "requestBody": { "required": true, "content": content(body) },
            "responses": {
                "204": { "description": "The value was accepted" },
                "404": { "description": "The member is unknown, and must join again" },
                "default": { "description": "The request was refused" },
            },
        })
    }

    fn post(&self, id: &str, parameter: Option<Value>) -> Value {
        let idempotency_key = (self.handler.kind != Some(HandlerKind::Workflow)).then(|| {
            json!({
                "name": "idempotency-key", "in": "header", "schema": { "type": "string" },
                "description": "Requests with the same key run once and get the same response",
            })
        });
        let mut post = self.operation(id, idempotency_key.into_iter().chain(parameter));
        if let Some(content) = body(&self.handler.input_description, self.input.as_ref()) {
            // Deployments declare JSON without a schema also for handlers that take no argument.
            post["requestBody"] = json!({ "required": self.input.is_some(), "content": content });
        }
        post
    }

    fn operation(&self, id: &str, parameters: impl IntoIterator<Item = Value>) -> Value {
        let mut parameters: Vec<Value> = parameters.into_iter().collect();
        if self.is_keyed {
            parameters.push(json!({ "name": "key", "in": "path", "required": true, "schema": { "type": "string" } }));
        }
        let summary = self.handler.documentation.as_deref().unwrap_or_default();
        json!({ "operationId": id, "summary": summary, "parameters": parameters })
    }

    fn result(&self) -> Value {
        let mut responses = json!({
            "200": { "description": "The handler's result" },
            "default": { "description": "The handler failed, or the request was refused" },
        });
        if let Some(content) = body(&self.handler.output_description, self.output.as_ref()) {
            responses["200"]["content"] = content;
        }
        responses
    }
}

pub(super) fn query(name: &str, about: &str) -> Value {
    json!({ "name": name, "in": "query", "schema": { "type": "string" }, "description": about })
}

/// Returns the `content` of an argument or a result, or `None` if the handler has none.
fn body(content_type: &str, schema: Option<&Value>) -> Option<Value> {
    match (schema, content_type) {
        (Some(schema), _) => Some(content(schema.clone())),
        (None, "none" | "") => None,
        // Generators cannot send a range of media types.
        (None, "*/*") => Some(content(json!({}))),
        (None, BYTES) => Some(json!({ BYTES: { "schema": { "type": "string", "format": "binary" } } })),
        (None, _) => Some(json!({ content_type: { "schema": {} } })),
    }
}

fn accepted_schema() -> Value {
    json!({
        "title": "SendResponse",
        "type": "object",
        "required": ["invocationId", "status"],
        "properties": {
            "invocationId": { "type": "string" },
            "status": { "type": "string", "enum": ["Accepted", "PreviouslyAccepted"] },
            "executionTime": { "type": "string", "format": "date-time" },
        },
    })
}

/// Numbers the ids that would name the same function, such as `mark.read` and `mark_read`. Calls choose first.
pub(super) fn distinguish_operations(document: &mut Value) {
    let mut calls = Vec::new();
    let mut others = Vec::new();
    for (path, methods) in document["paths"].as_object_mut().into_iter().flatten() {
        for (method, operation) in methods.as_object_mut().into_iter().flatten() {
            let ids = if method == "post" && path.starts_with("/restate/call/") { &mut calls } else { &mut others };
            ids.push(&mut operation["operationId"]);
        }
    }
    let mut names = GeneratedNames::default();
    for id in calls.into_iter().chain(others) {
        *id = names.take(id.as_str().unwrap_or_default()).into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceKind;

    const JSON: &str = "application/json";

    /// Describes an object with one handler, and returns the document and the operations of its call path.
    fn described(handler: Handler, kind: Option<ReadKind>) -> Described {
        let handlers = vec![Handler { name: "h".into(), public: true, ..handler }];
        let object = Service { name: "O".into(), kind: ServiceKind::VirtualObject, handlers, ..Service::default() };
        let document = service(&object, "http://127.0.0.1:8080", |_| kind.clone());
        Described { call: document["paths"]["/restate/call/O/{key}/h"].clone(), document }
    }

    struct Described {
        document: Value,
        call: Value,
    }

    fn parameter_names(operation: &Value) -> Vec<&str> {
        operation["parameters"]
            .as_array()
            .unwrap()
            .iter()
            .map(|parameter| parameter["name"].as_str().unwrap())
            .collect()
    }

    #[test]
    fn argument_without_schema_differs_from_no_argument() {
        let taking = |content_type: &str| {
            let handler = Handler { input_description: content_type.into(), ..Handler::default() };
            described(handler, None).call["post"]["requestBody"]["content"].clone()
        };
        assert_eq!(taking("none"), Value::Null);
        assert_eq!(taking(JSON), json!({ "application/json": { "schema": {} } }));
        assert_eq!(taking("image/png"), json!({ "image/png": { "schema": {} } }));
    }

    #[test]
    fn only_reads_have_a_get_operation() {
        let handler = Handler { input_json_schema: Some(json!({ "type": "integer" })), ..Handler::default() };
        assert_eq!(described(handler.clone(), None).call["get"], Value::Null);
        let call = described(handler, Some(ReadKind::Value)).call;
        assert_eq!(parameter_names(&call["get"]), ["argument", "key"]);
        assert!(call["get"]["responses"]["200"]["content"][EVENT_STREAM].is_object());
    }

    #[test]
    fn stream_returns_the_entries_of_its_page() {
        let entries = json!({ "type": "array", "items": { "type": "string" } });
        let page = json!({ "type": "object", "properties": { "entries": entries } });
        let call =
            described(Handler { output_json_schema: Some(page), ..Handler::default() }, Some(ReadKind::Stream)).call;
        assert_eq!(parameter_names(&call["get"]), ["offset", "live", "key"]);
        assert_eq!(call["get"]["responses"]["200"]["content"][JSON]["schema"], entries);
    }

    #[test]
    fn presence_is_a_read_with_a_path_for_its_value() {
        let value = json!({ "title": "Cursor", "type": "object", "properties": { "x": { "type": "integer" } } });
        let Described { document, call } = described(Handler::default(), Some(ReadKind::Presence { value }));
        assert_eq!(parameter_names(&call["get"]), ["key"]);

        let body = &document["paths"]["/restate/live/set#O/h"]["post"]["requestBody"]["content"][JSON]["schema"];
        assert_eq!(body["properties"]["value"]["$ref"], "#/components/schemas/Cursor");
        assert_eq!(document["components"]["schemas"]["Cursor"]["properties"]["x"]["type"], "integer");
    }

    #[test]
    fn workflow_run_takes_no_idempotency_key() {
        let call = |kind| described(Handler { kind: Some(kind), ..Handler::default() }, None).call;
        assert_eq!(parameter_names(&call(HandlerKind::Workflow)["post"]), ["key"]);
        assert_eq!(parameter_names(&call(HandlerKind::Shared)["post"]), ["idempotency-key", "key"]);
    }

    #[test]
    fn reference_to_the_root_names_a_component() {
        let tree = json!({ "type": "array", "items": { "$ref": "#" } });
        let Described { document, call } =
            described(Handler { input_json_schema: Some(tree), ..Handler::default() }, None);
        let schema = &call["post"]["requestBody"]["content"][JSON]["schema"];
        assert_eq!(schema["items"]["$ref"], "#/components/schemas/HInputItem");
        assert_eq!(&document["components"]["schemas"]["HInputItem"], schema);
    }
}
