//! Parses request paths (service protocol §4.1). The result borrows from the path unless a segment is percent-encoded.

use std::borrow::Cow;

use abide_model::protocol::scope::{InvalidScope, Scope};
use abide_model::transaction;
use abide_sdk::service::Kind;
use percent_encoding::percent_decode_str;

/// Whether a request waits for an invocation's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResultMode {
    Attach,
    /// Return the result if it is available, without waiting.
    Output,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum IngressRoute<'a> {
    /// `/{service}[/{key}]/{handler}[/send]`, `/restate[/scope/{scope}]/call|send/…`.
    Invoke(InvokePath<'a>),
    /// The same paths with the target `abide.transaction/run`, which Restate does not have.
    Transaction(ListPath<'a>),
    /// `/restate[/scope/{scope}]/batch/call|send`, which Restate does not have.
    Batch(ListPath<'a>),
    /// `/restate/invocation/…`, `/restate/workflow/…`, `/restate/attach|output/{id}`.
    Result { of: ResultTarget<'a>, wait: ResultMode },
    /// `/restate/attach|output` with a target in the body.
    ResultByBody { wait: ResultMode },
    /// `/restate/lookup` with a target in the body.
    Lookup,
    /// `/restate/retention/{service}/{handler}`, which Restate does not have.
    Retention { service: Cow<'a, str>, handler: Cow<'a, str> },
    /// `/restate/awakeables/{id}/resolve|reject`, `/restate/a/…`.
    Awakeable { id: Cow<'a, str>, verb: AwakeableVerb },
    /// `/restate/invocation/{id}/signal/{name}`, which Restate does not have.
    Signal { id: Cow<'a, str>, name: Cow<'a, str> },
    /// `/restate/index/{service}/{index}[/count]`, which Restate does not have.
    Index(IndexPath<'a>),
    /// `/restate/live`, which Restate does not have.
    Live,
    /// `/restate/live/set`, which Restate does not have.
    LiveSet,
    /// `/restate/live/token`, which Restate does not have.
    LiveToken,
    /// `/restate/health`.
    Health,
    /// `/restate/ready`, which Restate does not have.
    Ready,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InvokePath<'a> {
    pub(super) scope: Option<Scope<'a>>,
    pub(super) service: Cow<'a, str>,
    pub(super) key: Option<Cow<'a, str>>,
    pub(super) handler: Cow<'a, str>,
    /// Whether the caller waits only for the acceptance, and not for the result.
    pub(super) send: bool,
}

/// The path of a request whose targets are in its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ListPath<'a> {
    pub(super) scope: Option<Scope<'a>>,
    /// See [`InvokePath::send`].
    pub(super) send: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct IndexPath<'a> {
    pub(super) service: Cow<'a, str>,
    pub(super) index: Cow<'a, str>,
    pub(super) is_count: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AwakeableVerb {
    Resolve,
    Reject,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ResultTarget<'a> {
    Id(Cow<'a, str>),
    Idempotent {
        service: Cow<'a, str>,
        key: Option<Cow<'a, str>>,
        handler: Cow<'a, str>,
        idempotency_key: Cow<'a, str>,
    },
    Workflow {
        name: Cow<'a, str>,
        key: Cow<'a, str>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PathError {
    /// The path matches no route. The text names the expected form.
    Shape(&'static str),
    /// A segment is not UTF-8 once decoded.
    Encoding,
    /// The path has the form of a call, but the service is not bound.
    UnknownService(String),
    Scope(InvalidScope),
}

const SHAPES: &str = "expected /{service}/{handler}[/send], /{object}/{key}/{handler}[/send] or /restate/…";
const KEYED: &str = "the service is an object: expected /{object}/{key}/{handler}[/send]";
const UNKEYED: &str = "the service has no keys: expected /{service}/{handler}[/send]";
const TRANSACTION: &str = "expected /abide.transaction/run[/send], with the parts in the body";
const BATCH: &str = "expected /restate/batch/call or /restate/batch/send, with the items in the body";
const INDEX: &str = "expected /restate/index/{object}/{index}[/count]";
const RESERVED: &str = "expected /restate/{call,send,batch,scope,invocation,workflow,attach,output,lookup,retention,awakeables,a,index,live,health,ready}/…";

/// Exceeds the number of segments of every route.
const SEGMENTS_MAX: usize = 8;

/// Parses `path`. `kind` looks up a bound service.
pub(super) fn parse(path: &str, kind: impl Fn(&str) -> Option<Kind>) -> Result<IngressRoute<'_>, PathError> {
    let path = path.strip_prefix('/').ok_or(PathError::Shape(SHAPES))?;
    let path = path.strip_suffix('/').unwrap_or(path);
    let mut buffer = [""; SEGMENTS_MAX];
    let mut count = 0;
    for segment in path.split('/') {
        if count == SEGMENTS_MAX || segment.is_empty() {
            return parse_with_empty_key(path, kind);
        }
        buffer[count] = segment;
        count += 1;
    }
    match &buffer[..count] {
        ["restate", rest @ ..] => reserved(rest, kind),
        segments => invoke(segments, None, None, kind),
    }
}

/// Accepts one empty segment in the place of the key. Admission refuses that key for native code.
#[cold]
fn parse_with_empty_key(path: &str, kind: impl Fn(&str) -> Option<Kind>) -> Result<IngressRoute<'_>, PathError> {
    let segments: Vec<_> = path.split('/').take(SEGMENTS_MAX).collect();
    let route = match &segments[..] {
        ["restate", rest @ ..] => reserved(rest, kind),
        segments => invoke(segments, None, None, kind),
    };
    let key = match &route {
        Ok(
            IngressRoute::Invoke(InvokePath { key, .. })
            | IngressRoute::Result { of: ResultTarget::Idempotent { key, .. }, .. },
        ) => key.as_deref(),
        Ok(IngressRoute::Result { of: ResultTarget::Workflow { key, .. }, .. }) => Some(&**key),
        // The service may be a deployment that this node has not published yet.
        Err(PathError::UnknownService(service)) if !service.is_empty() => return route,
        _ => None,
    };
    let empty = segments.iter().filter(|segment| segment.is_empty()).count();
    if key == Some("") && empty == 1 { route } else { Err(PathError::Shape(SHAPES)) }
}

/// `send` is set if the path's prefix decides it. Otherwise an optional last segment does.
fn invoke<'a>(
    segments: &[&'a str],
    send: Option<bool>,
    scope: Option<Scope<'a>>,
    kind: impl Fn(&str) -> Option<Kind>,
) -> Result<IngressRoute<'a>, PathError> {
    let longest = if send.is_some() { 3 } else { 4 };
    if !(2..=longest).contains(&segments.len()) {
        return Err(PathError::Shape(SHAPES));
    }
    let service = decode(segments[0])?;
    if service == transaction::SERVICE {
        let send = match (&segments[1..], send) {
            ([transaction::HANDLER], send) => send.unwrap_or(false),
            ([transaction::HANDLER, "send"], None) => true,
            _ => return Err(PathError::Shape(TRANSACTION)),
        };
        return Ok(IngressRoute::Transaction(ListPath { scope, send }));
    }
    let Some(kind) = kind(&service) else { return Err(PathError::UnknownService(service.into_owned())) };
    let (key, rest) = match kind {
        Kind::Service => (None, &segments[1..]),
        Kind::Object | Kind::Workflow => (Some(decode(segments[1])?), &segments[2..]),
    };
    let (handler, send) = match (rest, send) {
        ([handler], send) => (decode(handler)?, send.unwrap_or(false)),
        ([handler, "send"], None) => (decode(handler)?, true),
        _ => return Err(PathError::Shape(if kind.is_keyed() { KEYED } else { UNKEYED })),
    };
    Ok(IngressRoute::Invoke(InvokePath { scope, service, key, handler, send }))
}

fn reserved<'a>(segments: &[&'a str], kind: impl Fn(&str) -> Option<Kind>) -> Result<IngressRoute<'a>, PathError> {
    let wait = |text: &str| match text {
        "attach" => Some(ResultMode::Attach),
        "output" => Some(ResultMode::Output),
        _ => None,
    };
    let route = match *segments {
        ["call", ref rest @ ..] => return invoke(rest, Some(false), None, kind),
        ["send", ref rest @ ..] => return invoke(rest, Some(true), None, kind),
        ["scope", name, verb @ ("call" | "send"), ref rest @ ..] => {
            let scope = Scope::new(name).map_err(PathError::Scope)?;
            return invoke(rest, Some(verb == "send"), Some(scope), kind);
        }
        ["batch", verb @ ("call" | "send")] => {
            Some(IngressRoute::Batch(ListPath { scope: None, send: verb == "send" }))
        }
        ["scope", name, "batch", verb @ ("call" | "send")] => {
            let scope = Some(Scope::new(name).map_err(PathError::Scope)?);
            Some(IngressRoute::Batch(ListPath { scope, send: verb == "send" }))
        }
        ["batch", ..] => return Err(PathError::Shape(BATCH)),
        ["health"] => Some(IngressRoute::Health),
        ["ready"] => Some(IngressRoute::Ready),
        ["live"] => Some(IngressRoute::Live),
        ["live", "set"] => Some(IngressRoute::LiveSet),
        ["live", "token"] => Some(IngressRoute::LiveToken),
        ["index", service, index, ref rest @ ..] if matches!(rest, [] | ["count"]) => {
            let is_count = !rest.is_empty();
            Some(IngressRoute::Index(IndexPath { service: decode(service)?, index: decode(index)?, is_count }))
        }
        ["index", ..] => return Err(PathError::Shape(INDEX)),
        ["lookup"] => Some(IngressRoute::Lookup),
        ["retention", service, handler] => {
            Some(IngressRoute::Retention { service: decode(service)?, handler: decode(handler)? })
        }
        [verb] => wait(verb).map(|wait| IngressRoute::ResultByBody { wait }),
        [verb, id] if wait(verb).is_some() => {
            let of = ResultTarget::Id(decode(id)?);
            wait(verb).map(|wait| IngressRoute::Result { of, wait })
        }
        ["awakeables" | "a", id, verb @ ("resolve" | "reject")] => {
            let verb = if verb == "resolve" { AwakeableVerb::Resolve } else { AwakeableVerb::Reject };
            Some(IngressRoute::Awakeable { id: decode(id)?, verb })
        }
        ["workflow", name, key, verb] => {
            let of = ResultTarget::Workflow { name: decode(name)?, key: decode(key)? };
            wait(verb).map(|wait| IngressRoute::Result { of, wait })
        }
        ["invocation", id, "signal", name] => Some(IngressRoute::Signal { id: decode(id)?, name: decode(name)? }),
        ["invocation", ref target @ .., verb] => {
            let of = match *target {
                [id] => Some(ResultTarget::Id(decode(id)?)),
                [service, handler, idempotency_key] => Some(ResultTarget::Idempotent {
                    service: decode(service)?,
                    key: None,
                    handler: decode(handler)?,
                    idempotency_key: decode(idempotency_key)?,
                }),
                [service, key, handler, idempotency_key] => Some(ResultTarget::Idempotent {
                    service: decode(service)?,
                    key: Some(decode(key)?),
                    handler: decode(handler)?,
                    idempotency_key: decode(idempotency_key)?,
                }),
                _ => None,
            };
            of.zip(wait(verb)).map(|(of, wait)| IngressRoute::Result { of, wait })
        }
        _ => None,
    };
    route.ok_or(PathError::Shape(RESERVED))
}

fn decode(segment: &str) -> Result<Cow<'_, str>, PathError> {
    if segment.contains('%') {
        percent_decode_str(segment).decode_utf8().map_err(|_| PathError::Encoding)
    } else {
        Ok(Cow::Borrowed(segment))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn kind(service: &str) -> Option<Kind> {
        match service {
            "Greeter" => Some(Kind::Service),
            "Counter" => Some(Kind::Object),
            _ => None,
        }
    }

    fn invoke<'a>(service: &'a str, key: Option<&'a str>, handler: &'a str, send: bool) -> IngressRoute<'a> {
        IngressRoute::Invoke(InvokePath {
            scope: None,
            service: service.into(),
            key: key.map(Into::into),
            handler: handler.into(),
            send,
        })
    }

    fn result(of: ResultTarget<'_>, wait: ResultMode) -> IngressRoute<'_> {
        IngressRoute::Result { of, wait }
    }

    #[test]
    fn protocol_paths_are_parsed() {
        let id = ResultTarget::Id("inv_1x".into());
        let unkeyed = ResultTarget::Idempotent {
            service: "Greeter".into(),
            key: None,
            handler: "hi".into(),
            idempotency_key: "i k".into(),
        };
        let keyed = ResultTarget::Idempotent {
            service: "Counter".into(),
            key: Some("k".into()),
            handler: "add".into(),
            idempotency_key: "i".into(),
        };
        let workflow = ResultTarget::Workflow { name: "W".into(), key: "k".into() };
        let index = |name: &'static str, is_count| {
            IngressRoute::Index(IndexPath { service: "Counter".into(), index: name.into(), is_count })
        };
        for (path, route) in [
            ("/Greeter/hi", invoke("Greeter", None, "hi", false)),
            ("/Greeter/hi/", invoke("Greeter", None, "hi", false)),
            ("/Greeter/hi/send", invoke("Greeter", None, "hi", true)),
            ("/Greeter/send", invoke("Greeter", None, "send", false)),
            ("/Greeter/send/send", invoke("Greeter", None, "send", true)),
            ("/Counter/k/add", invoke("Counter", Some("k"), "add", false)),
            ("/Counter/k/add/send", invoke("Counter", Some("k"), "add", true)),
            ("/Counter/k/send", invoke("Counter", Some("k"), "send", false)),
            ("/Counter/a%2Fb%20%C3%A9/add", invoke("Counter", Some("a/b é"), "add", false)),
            ("/Counter/%zz/add", invoke("Counter", Some("%zz"), "add", false)),
            ("/Counter/restate/add", invoke("Counter", Some("restate"), "add", false)),
            ("/restate/call/Greeter/hi", invoke("Greeter", None, "hi", false)),
            ("/restate/send/Counter/k/add", invoke("Counter", Some("k"), "add", true)),
            ("/restate/invocation/inv_1x/attach", result(id.clone(), ResultMode::Attach)),
            ("/restate/invocation/inv_1x/output/", result(id.clone(), ResultMode::Output)),
            ("/restate/invocation/Greeter/hi/i%20k/output", result(unkeyed, ResultMode::Output)),
            ("/restate/invocation/Counter/k/add/i/attach", result(keyed, ResultMode::Attach)),
            ("/restate/workflow/W/k/attach", result(workflow, ResultMode::Attach)),
            ("/restate/attach/inv_1x", result(id.clone(), ResultMode::Attach)),
            ("/restate/output/inv_1x", result(id, ResultMode::Output)),
            ("/restate/attach", IngressRoute::ResultByBody { wait: ResultMode::Attach }),
            ("/restate/output", IngressRoute::ResultByBody { wait: ResultMode::Output }),
            ("/restate/lookup", IngressRoute::Lookup),
            (
                "/restate/awakeables/sign_1/resolve",
                IngressRoute::Awakeable { id: "sign_1".into(), verb: AwakeableVerb::Resolve },
            ),
            ("/restate/a/sign_1/reject", IngressRoute::Awakeable { id: "sign_1".into(), verb: AwakeableVerb::Reject }),
            (
                "/restate/invocation/inv_1x/signal/a%20b",
                IngressRoute::Signal { id: "inv_1x".into(), name: "a b".into() },
            ),
            (
                "/restate/invocation/inv_1x/signal/attach",
                IngressRoute::Signal { id: "inv_1x".into(), name: "attach".into() },
            ),
            ("/restate/index/Counter/count", index("count", false)),
            ("/restate/index/Counter/%C3%A9/count", index("é", true)),
            ("/restate/health", IngressRoute::Health),
        ] {
            assert_eq!(parse(path, kind), Ok(route), "{path}");
        }
    }

    #[test]
    fn other_paths_are_refused() {
        for (path, error) in [
            ("", PathError::Shape(SHAPES)),
            ("/", PathError::Shape(SHAPES)),
            ("//", PathError::Shape(SHAPES)),
            ("/Greeter", PathError::Shape(SHAPES)),
            ("*", PathError::Shape(SHAPES)),
            ("/Greeter/k/hi", PathError::Shape(UNKEYED)),
            ("/Greeter/hi/send/send", PathError::Shape(UNKEYED)),
            ("/Counter/add", PathError::Shape(KEYED)),
            ("/Counter///send", PathError::Shape(SHAPES)),
            ("/Counter/a//send", PathError::Shape(SHAPES)),
            ("/Counter/k/add/other", PathError::Shape(KEYED)),
            ("/Counter/k/add/send/more", PathError::Shape(SHAPES)),
            ("/1/2/3/4/5/6/7/8/9/10", PathError::Shape(SHAPES)),
            ("/abide.transaction/k/run", PathError::Shape(TRANSACTION)),
            ("/restate/call/abide.transaction/run/send", PathError::Shape(TRANSACTION)),
            ("/Counter/%ff/add", PathError::Encoding),
            ("/Nobody/hi", PathError::UnknownService("Nobody".into())),
            ("/Nobody/k/hi/send", PathError::UnknownService("Nobody".into())),
            ("/restate/call/Counter/k/add/send", PathError::Shape(SHAPES)),
            ("/restate/call/Nobody/k/add", PathError::UnknownService("Nobody".into())),
            ("/restate", PathError::Shape(RESERVED)),
            ("/restate/", PathError::Shape(RESERVED)),
            ("/restate/scope/s/Greeter/hi", PathError::Shape(RESERVED)),
            ("/restate/scope/a%20b/call/Greeter/hi", PathError::Scope(InvalidScope)),
            ("/restate/invocation/inv_1x", PathError::Shape(RESERVED)),
            ("/restate/invocation/inv_1x/cancel", PathError::Shape(RESERVED)),
            ("/restate/invocation/a/b/attach", PathError::Shape(RESERVED)),
            ("/restate/a/x/other", PathError::Shape(RESERVED)),
            ("/restate/index/Counter", PathError::Shape(INDEX)),
            ("/restate/index/Counter/by_value/sum", PathError::Shape(INDEX)),
            ("/restate/other/x", PathError::Shape(RESERVED)),
        ] {
            assert_eq!(parse(path, kind), Err(error), "{path}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_text_does_not_panic(path in ".{0,80}") {
            let _ = parse(&path, kind);
        }

        #[test]
        fn encoded_keys_round_trip(bytes in proptest::collection::vec(any::<u8>(), 1..40)) {
            let key = String::from_utf8_lossy(&bytes).into_owned();
            let path = format!("/Counter/{}/add", percent_encoding::utf8_percent_encode(&key, percent_encoding::NON_ALPHANUMERIC));
            prop_assert_eq!(parse(&path, kind), Ok(invoke("Counter", Some(&key), "add", false)));
        }

        #[test]
        fn arbitrary_segment_order_does_not_panic(segments in proptest::collection::vec(
            prop_oneof![
                Just("restate"), Just("call"), Just("send"), Just("invocation"), Just("workflow"), Just("attach"),
                Just("output"), Just("a"), Just("resolve"), Just("Counter"), Just("Greeter"), Just("%f"), Just("")
            ], 0..10)) {
            let _ = parse(&format!("/{}", segments.join("/")), kind);
        }
    }
}
