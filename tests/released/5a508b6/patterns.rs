//! The exports of this release and the shapes of its public types. This file stops compiling when an export is removed, an
//! exhaustive enum gains a variant, or a struct with only public fields gains a field.

mod exports {
    use abide::attempt::{
        Attempt as _, AttemptError as _, AttemptStart as _, Clock as _, Execution as _, Progress as _, Weight as _,
        at_await as _,
    };
    use abide::client::{
        Accepted as _, AcceptedStatus as _, AwakeableClient as _, BoxFuture as _, Callable as _, Caller as _,
        Client as _, FlowCaller as _, HttpTransport as _, InsideCaller as _, InvalidBase as _, InvalidToken as _,
        InvocationClient as _, OutgoingRequest as _, OutsideCaller as _, Request as _, SignalResult as _, Start as _,
        Stop as _, Transport as _, TransportError as _, TurnCaller as _,
    };
    use abide::prelude::{AwakeableId as _, InvocationId as _, Millis as _};
    use abide::service::{
        CREDENTIALS as _, Executable as _, Exhausted as _, Fields as _, FlowFuture as _, HandlerDescriptor as _,
        HandlerResult as _, Instance as _, Kind as _, Media as _, Options as _, Payload as _, Rate as _, Registry as _,
        RegistryBuilder as _, Remote as _, RetryPolicy as _, ServiceDescriptor as _, StateError as _,
        UnknownTarget as _,
    };
    use abide::testing::{
        Crashes as _, EngineError as _, Faults as _, InvocationDetails as _, Side as _, Status as _, Stranded as _,
        TestOutcome as _, World as _, WorldBuilder as _, crash_at_every_commit as _, rehearse as _,
    };
    use abide::turn::{OutgoingSend as _, Read as _, Turn as _, TurnStart as _};
    use abide::{
        AnyError as _, Awaited as _, CODE_METADATA as _, CallError as _, CallFuture as _, CatchUp as _, Client as _,
        Config as _, ERROR_METADATA as _, Either as _, Elapsed as _, EngineError as _, Entity as _, Executor as _,
        Exhausted as _, Flow as _, HandlerError as _, Handlers as _, Ingress as _, InvocationHandle as _, Join as _,
        JoinAll as _, KeptHandlers as _, Keyed as _, NoError as _, Object as _, Operation as _, OrDomain as _,
        OrTerminal as _, OutgoingSend as _, Overlap as _, Priority as _, Promise as _, Race as _, Read as _,
        Registry as _, RegistryBuilder as _, Removed as _, RetryPolicy as _, Running as _, Schedule as _,
        ScheduleChange as _, ScheduleDetails as _, Schedules as _, SelectAll as _, Sent as _, Server as _,
        ServerBuilder as _, Service as _, Slept as _, StartError as _, State as _, StateError as _, Step as _,
        StepError as _, Terminal as _, Timeout as _, Transport as _, TransportError as _, Turn as _, TurnStart as _,
        UnknownTarget as _, When as _, Workflow as _, decode_fields as _, encode_fields as _, handlers as _,
        object as _, service as _, test as _, workflow as _,
    };
}

fn priority(value: abide::Priority) {
    use abide::Priority::*;
    let (Normal { .. } | High { .. } | Low { .. }) = value;
}

fn transport_error(value: abide::TransportError) {
    use abide::TransportError::*;
    let (Failure { .. }
    | Rejected { .. }
    | Overloaded { .. }
    | NotFound { .. }
    | Unsupported { .. }
    | OutcomeUnknown { .. }) = value;
}

fn any_error(value: abide::AnyError) {
    let abide::AnyError { code, message, value } = value;
}

fn call_error(value: abide::CallError<()>) {
    use abide::CallError::*;
    let (Domain { .. }
    | Terminal { .. }
    | Rejected { .. }
    | Overloaded { .. }
    | Deadlock { .. }
    | NotFound { .. }
    | OutcomeUnknown { .. }) = value;
}

fn terminal(value: abide::Terminal) {
    let abide::Terminal { code, message } = value;
}

fn either(value: abide::Either<(), ()>) {
    use abide::Either::*;
    let (Left { .. } | Right { .. }) = value;
}

fn unknown_target(value: abide::UnknownTarget) {
    use abide::UnknownTarget::*;
    let (Service { .. } | Handler { .. }) = value;
}

fn exhausted(value: abide::Exhausted) {
    use abide::Exhausted::*;
    let (Pause { .. } | Fail { .. }) = value;
}

fn retry_policy(value: abide::RetryPolicy) {
    let abide::RetryPolicy { initial, factor, max_interval, max_attempts, exhausted } = value;
}

fn state_error(value: abide::StateError) {
    let abide::StateError { object, field, found, reason } = value;
}

fn outgoing_send(value: abide::OutgoingSend) {
    let abide::OutgoingSend { service, handler, key, input, execute_at, idempotency_key, headers } = value;
}

fn turn_start(value: abide::TurnStart) {
    let abide::TurnStart { id, key, headers, now, seed } = value;
}

fn engine_error(value: abide::EngineError) {
    use abide::EngineError::*;
    let (UnknownService { .. }
    | UnknownHandler { .. }
    | Invalid { .. }
    | NotFound { .. }
    | Unknown { .. }
    | UnknownSchedule { .. }
    | ScheduleExists { .. }
    | Refused { .. }) = value;
}

fn catch_up(value: abide::CatchUp) {
    use abide::CatchUp::*;
    let (Skip { .. } | One { .. } | All { .. }) = value;
}

fn overlap(value: abide::Overlap) {
    use abide::Overlap::*;
    let (Allow { .. } | Skip { .. } | CancelOther { .. }) = value;
}

fn schedule_change(value: abide::ScheduleChange) {
    let abide::ScheduleChange { when, zone, from, service, handler, key, input, headers, catch_up, overlap } = value;
}

fn schedule_details(value: abide::ScheduleDetails) {
    let abide::ScheduleDetails { id, row } = value;
}

fn when(value: abide::When) {
    use abide::When::*;
    let (Cron { .. } | Every { .. } | At { .. }) = value;
}

fn config(value: abide::Config) {
    let abide::Config {
        data,
        partitions,
        ingress,
        admin,
        peer,
        cluster,
        snapshot,
        limits,
        handlers,
        storage,
        retention,
        retry,
        deployments,
        ignored,
    } = value;
}

fn invocation_details(value: abide::testing::InvocationDetails) {
    let abide::testing::InvocationDetails {
        summary,
        outcome,
        waiting_for_result,
        chain,
        attempts_failed,
        attempts,
        spent,
        journal,
        journal_next,
    } = value;
}

fn status(value: abide::testing::Status) {
    use abide::testing::Status::*;
    let (Scheduled { .. }
    | Pending { .. }
    | Running { .. }
    | BackingOff { .. }
    | Suspended { .. }
    | Paused { .. }
    | Completed { .. }
    | Unknown { .. }) = value;
}

fn side(value: abide::testing::Side) {
    use abide::testing::Side::*;
    let (Before { .. } | After { .. }) = value;
}

fn awakeable_id(value: abide::prelude::AwakeableId) {
    let abide::prelude::AwakeableId { invocation, token, signal } = value;
}

fn invocation_id(value: abide::prelude::InvocationId) {
    let abide::prelude::InvocationId { partition_key, unique } = value;
}

fn attempt_start(value: abide::attempt::AttemptStart) {
    let abide::attempt::AttemptStart { id, key, shared, fields, journal, failures, clock, idempotency_key, weight } =
        value;
}

fn progress(value: abide::attempt::Progress) {
    use abide::attempt::Progress::*;
    let (Pending { .. } | Done { .. } | Failed { .. }) = value;
}

fn attempt_error(value: abide::attempt::AttemptError) {
    use abide::attempt::AttemptError::*;
    let (State { .. } | Journal { .. }) = value;
}

fn signal_result(value: abide::client::SignalResult) {
    use abide::client::SignalResult::*;
    let (Void { .. } | Value { .. } | Failure { .. }) = value;
}

fn accepted(value: abide::client::Accepted) {
    let abide::client::Accepted { id, status } = value;
}

fn accepted_status(value: abide::client::AcceptedStatus) {
    use abide::client::AcceptedStatus::*;
    let (Accepted { .. } | PreviouslyAccepted { .. }) = value;
}

fn outgoing_request(value: abide::client::OutgoingRequest) {
    let abide::client::OutgoingRequest { service, key, handler, input, idempotency_key, headers, start } = value;
}

fn start(value: abide::client::Start) {
    use abide::client::Start::*;
    let (Now { .. } | After { .. } | At { .. }) = value;
}

fn stop(value: abide::client::Stop) {
    use abide::client::Stop::*;
    let (Cancel { .. } | Kill { .. }) = value;
}

fn media(value: abide::service::Media) {
    let abide::service::Media { content_type, always, schema } = value;
}

fn payload(value: abide::service::Payload) {
    use abide::service::Payload::*;
    let (Nothing { .. } | Json { .. } | Described { .. } | Media { .. }) = value;
}

fn kind(value: abide::service::Kind) {
    use abide::service::Kind::*;
    let (Service { .. } | Object { .. } | Workflow { .. }) = value;
}

fn rate(value: abide::service::Rate) {
    let abide::service::Rate { count, per } = value;
}

fn options(value: abide::service::Options) {
    let abide::service::Options {
        retry,
        retention,
        journal_retention,
        state_ttl,
        priority,
        request_priority,
        credentials,
        concurrency,
        rate,
        key_rate,
        inactivity,
        abort,
        lazy_state,
        metadata,
    } = value;
}

fn handler_descriptor(value: abide::service::HandlerDescriptor) {
    let abide::service::HandlerDescriptor { name, access, form, options, public, input, output, documentation } = value;
}

fn service_descriptor(value: abide::service::ServiceDescriptor) {
    let abide::service::ServiceDescriptor { name, kind, version, options, handlers, documentation } = value;
}

fn invocation_target(details: &abide::testing::InvocationDetails) -> &String {
    &details.target
}

fn schedule_fields(details: abide::ScheduleDetails) -> abide::Schedule {
    let (row, of) = (&details.row, details.definition());
    let _: [u64; 8] =
        [row.due, row.created_at, row.modified_at, row.runs, row.skipped, row.last_run_at, row.failed, row.life];
    let _: [bool; 5] = [row.firing, row.paused, row.definition.is_some(), of.create_only, of.paused];
    let _: [&bytes::Bytes; 3] = [&row.last_run, &row.active[0], &of.input];
    let _: [&String; 6] = [&row.last_fault, &of.name, &of.spec, &of.service, &of.handler, &of.headers[0].key];
    let _: (&Option<String>, &str, u64) = (&of.key, of.key(), of.first_due);
    let _: (i32, i32, abide::CatchUp, abide::Overlap) = (of.catch_up, of.overlap, of.catch_up(), of.overlap());
    abide::Schedule::of(of)
}
