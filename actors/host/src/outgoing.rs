//! Resolves the sends and calls of handlers into invocations, using this node's registry.

mod size;
pub(crate) mod timer;

use abide_model::collection::WriteEntries;
use abide_model::command::{FlowMessage, Invoke};
use abide_model::id::{InvocationId, Millis};
use abide_model::limits::REPEATED_ARGUMENT_BYTES_MAX;
use abide_model::protocol::scope::{self, Scope};
use abide_model::protocol::{Call, Code, Failure, OneWayCall, RawMessage};
use abide_model::scope_rule;
use abide_model::timer::{SendExtension, TimerRule};
use abide_model::transaction;
use abide_sdk::host::OutgoingSend;
use abide_sdk::service::Kind;
use bytes::Bytes;

use crate::admission::{HandlerRequest, admit};
use crate::argument;
use crate::env::{Env, not_registered};
use crate::port::Port;
use crate::transaction::{TransactionPlan, refused};

#[derive(Clone, Copy)]
struct Callee<'a> {
    service: &'a str,
    handler: &'a str,
    scope: Option<&'a str>,
    /// Empty for none. It counts only in a scope.
    limit_key: &'a str,
    /// Whether the argument comes from a typed client, so that it decodes. Flows can also make untyped calls.
    is_typed: bool,
}

/// The scope and the limit key of a Call, since version 7 of the service protocol.
#[derive(prost::Message)]
struct CallScope {
    #[prost(string, optional, tag = "7")]
    scope: Option<String>,
    #[prost(string, tag = "8")]
    limit_key: String,
}

/// The same fields of a OneWayCall.
#[derive(prost::Message)]
struct SendScope {
    #[prost(string, optional, tag = "8")]
    scope: Option<String>,
    #[prost(string, tag = "9")]
    limit_key: String,
}

pub(crate) fn send<P: Port>(env: &Env<P>, caller: InvocationId, send: OutgoingSend) -> Result<Invoke, Failure> {
    let callee = Callee { service: &send.service, handler: &send.handler, scope: None, limit_key: "", is_typed: true };
    let request = HandlerRequest {
        key: send.key,
        input: send.input,
        headers: send.headers,
        execute_at: send.execute_at.unwrap_or_default(),
        idempotency_key: send.idempotency_key,
        attachable: false,
        one_way: true,
        home: None,
    };
    resolve_send(env, caller, callee, request, send.timer_rule)
}

/// Attaches the callee's invocation to a call or send of a flow.
///
/// Fails if the callee is not registered, or the message is malformed or too large.
pub(crate) fn message<P: Port>(
    env: &Env<P>,
    caller: InvocationId,
    message: RawMessage,
) -> Result<FlowMessage, Failure> {
    size::check(&message)?;
    let malformed = |error: abide_model::codec::CodecError| Failure::new(500, error.to_string());
    let mut callee = match message.code {
        Code::CALL => {
            let call: Call = message.decode().map_err(malformed)?;
            let CallScope { scope, limit_key } = message.decode().map_err(malformed)?;
            let callee = Callee {
                service: &call.service_name,
                handler: &call.handler_name,
                scope: scope.as_deref(),
                limit_key: &limit_key,
                is_typed: false,
            };
            let request = HandlerRequest {
                key: Some(call.key),
                input: call.parameter,
                headers: call.headers,
                execute_at: Millis(0),
                idempotency_key: call.idempotency_key,
                attachable: false,
                one_way: false,
                home: None,
            };
            Some(resolve(env, caller, callee, request)?)
        }
        Code::ONE_WAY_CALL => {
            let call: OneWayCall = message.decode().map_err(malformed)?;
            let SendScope { scope, limit_key } = message.decode().map_err(malformed)?;
            let callee = Callee {
                service: &call.service_name,
                handler: &call.handler_name,
                scope: scope.as_deref(),
                limit_key: &limit_key,
                is_typed: false,
            };
            let request = HandlerRequest {
                key: Some(call.key),
                input: call.parameter,
                headers: call.headers,
                execute_at: Millis(call.invoke_time),
                idempotency_key: call.idempotency_key,
                attachable: true,
                one_way: true,
                home: None,
            };
            let SendExtension { rule } = message.decode().map_err(malformed)?;
            Some(resolve_send(env, caller, callee, request, rule)?)
        }
        Code::WRITE_ENTRIES | Code::STEP_OUTPUT => {
            let WriteEntries { changes } = message.decode().map_err(malformed)?;
            env.metrics.count_entries(&changes);
            None
        }
        _ => None,
    };
    if let Some(callee) = callee.as_mut().filter(|callee| callee.input.len() > REPEATED_ARGUMENT_BYTES_MAX) {
        callee.input = Bytes::new();
    }
    Ok(FlowMessage { callee: callee.map(Box::new), ..FlowMessage::from(message) })
}

fn resolve_send<P: Port>(
    env: &Env<P>,
    caller: InvocationId,
    callee: Callee<'_>,
    request: HandlerRequest,
    timer_rule: Option<Box<TimerRule>>,
) -> Result<Invoke, Failure> {
    let mut invoke = resolve(env, caller, callee, request)?;
    if let Some(rule) = timer_rule {
        timer::set_rule(&mut invoke, rule, &env.settings.cluster_rules)?;
    }
    Ok(invoke)
}

fn resolve<P: Port>(
    env: &Env<P>,
    caller: InvocationId,
    callee: Callee<'_>,
    request: HandlerRequest,
) -> Result<Invoke, Failure> {
    if transaction::is_target(callee.service, callee.handler) {
        return resolve_transaction(env, caller, callee, request);
    }
    let unknown = || not_registered(callee.service, callee.handler);
    let service = env.callee(callee.service).ok_or_else(unknown)?;
    let descriptor = service.executable.descriptor();
    let number = descriptor.handler_index(callee.handler).ok_or_else(unknown)?;
    // The protocol encodes a missing key as an empty one.
    let key = request.key.filter(|key| !key.is_empty() || descriptor.kind != Kind::Service);
    let mut request = HandlerRequest { key, ..request };
    let timer_name = timer::take_name(&mut request.headers);
    if let Some(scope) = enter_scope(callee, &mut request)? {
        scope.qualify_request(request.key.as_mut(), request.idempotency_key.as_mut());
    }
    let options = service.options(number);
    request.home = env.settings.locality.near_caller(caller, &request, options, || env.random.u64());
    let kept = env.settings.retention;
    let admitted = admit(&*service.executable, number, options, request, kept, env.now(), || env.random.u128());
    let (_, mut invoke) = admitted.map_err(|error| {
        let mut failure = Failure::from(error);
        failure.message = format!("{}/{} cannot be called: {}", callee.service, callee.handler, failure.message);
        failure
    })?;
    env.settings.cluster_rules.add_random_secrets(&mut invoke, || env.random.u64());
    if let Some(name) = timer_name {
        timer::set_name(&mut invoke, name)?;
    }
    if callee.is_typed
        || argument::NewArgument::of(&service.executable, number, &invoke).is_readable_here(&env.settings.containment)
    {
        argument::wait_for_code(&mut invoke);
    }
    Ok(Invoke { invoked_by: Bytes::copy_from_slice(&caller.to_bytes()), ..invoke })
}

/// Replaces the platform's headers of a request, and returns its scope.
fn enter_scope<'a>(callee: Callee<'a>, request: &mut HandlerRequest) -> Result<Option<Scope<'a>>, Failure> {
    if request.idempotency_key.as_ref().is_some_and(String::is_empty) {
        return Err(Failure::new(400, "an idempotency key may not be empty"));
    }
    // A handler that forwards its own headers does not pass on its scope, its limit key or its caller.
    request.headers.retain(|header| header.key != scope::HEADER && header.key != scope_rule::KEY_HEADER);
    abide_model::protocol::caller::remove(&mut request.headers);
    let Some(name) = callee.scope.filter(|name| !name.is_empty()) else { return Ok(None) };
    let scope = Scope::new(name).map_err(|error| Failure::new(400, error.to_string()))?;
    request.headers.push(scope.header());
    request
        .headers
        .extend(scope_rule::key_header(callee.limit_key).map_err(|error| Failure::new(400, error.to_string()))?);
    Ok(Some(scope))
}

fn resolve_transaction<P: Port>(
    env: &Env<P>,
    caller: InvocationId,
    callee: Callee<'_>,
    mut request: HandlerRequest,
) -> Result<Invoke, Failure> {
    let scope = enter_scope(callee, &mut request)?;
    let admitted = transaction::parse(&request.input).and_then(|mut parts| {
        if let Some(scope) = scope {
            parts.iter_mut().for_each(|part| scope.qualify_request(Some(&mut part.key), None));
        }
        let plan = TransactionPlan::new(&env.registry, parts)?;
        plan.admit(request, env.settings.retention, env.now(), || env.random.u128())
    });
    let invoke = match admitted {
        Ok((_, mut invoke)) => {
            env.settings.cluster_rules.add_random_secrets(&mut invoke, || env.random.u64());
            invoke
        }
        // A turn fails as a whole. A flow waits for missing code, as it does for any call.
        Err(failure) if callee.is_typed || failure.code == 404 => return Err(failure),
        // The parts come from the flow's data, so another attempt would fail again.
        Err(failure) => refused(InvocationId::fresh(caller.partition_key, env.now(), env.random.u128()), failure),
    };
    Ok(Invoke { invoked_by: Bytes::copy_from_slice(&caller.to_bytes()), ..invoke })
}
