use std::time::Duration;

use abide_model::id::{InvocationId, Millis, PartitionKey};
use abide_model::trace::{DEPTH_MAX, SpanId, set_header, set_traceparent};

use super::*;
use crate::random::SeededRandom;

fn tracer(ratio: f64, parent_based: bool) -> Tracer {
    Tracer::new(Sampler { ratio, parent_based }, Arc::new(SpanQueue::new(4)))
}

fn parent(trace: u128, sampled: bool) -> Vec<Header> {
    let value = TraceParent { trace: TraceId(trace), span: SpanId(1), sampled }.to_string();
    vec![Header { key: TRACEPARENT.into(), value }]
}

fn invoke(number: u128, headers: Vec<Header>) -> Invoke {
    let id = InvocationId::fresh(PartitionKey(0), Millis(1), number);
    Invoke { id: id.to_bytes().to_vec().into(), headers, ..Invoke::default() }
}

fn request(tracer: &Tracer, headers: Vec<Header>) -> Invoke {
    let mut invoke = invoke(1, headers);
    tracer.begin(&mut invoke.headers, || 7);
    set_traceparent(invoke.id().unwrap(), &mut invoke.headers);
    invoke
}

fn send(tracer: Option<&Tracer>, caller: &Invoke, headers: Vec<Header>) -> Invoke {
    let mut callee = invoke(2, headers);
    if let Some(propagation) = Propagation::new(tracer, caller.id().unwrap(), &caller.headers) {
        propagation.apply(&mut callee, None, || 8);
    }
    callee
}

fn trace(invoke: &Invoke) -> Option<u128> {
    TraceContext::of(&invoke.headers).map(|context| context.trace().0)
}

#[test]
fn sampler_without_a_parent_follows_the_ratio() {
    let random = SeededRandom::new(Some(1), 0);
    for (ratio, expected) in [(0.0, 0..=0), (0.01, 60..=140), (1.0, 10_000..=10_000)] {
        let tracer = tracer(ratio, true);
        let sampled = (0..10_000).filter_map(|_| tracer.sample(&mut Vec::new(), || random.u128())).count();
        assert!(expected.contains(&sampled), "{sampled} at {ratio}");
    }
}

#[test]
fn sampler_with_a_parent_follows_it_if_parent_based() {
    for (ratio, parent_based, flag, expected) in
        [(0.0, true, true, Some(5)), (1.0, true, false, None), (0.0, false, true, None), (1.0, false, false, Some(5))]
    {
        assert_eq!(trace(&request(&tracer(ratio, parent_based), parent(5, flag))), expected);
    }
}

#[test]
fn unsampled_context_is_inherited_with_and_without_a_tracer() {
    let tracer = tracer(1.0, true);
    let mut headers = parent(5, false);
    set_header(&mut headers, TRACESTATE, "a=1".into());
    let caller = request(&tracer, headers.clone());
    assert_eq!(send(Some(&tracer), &caller, Vec::new()).headers, headers);
    assert_eq!(send(None, &caller, Vec::new()).headers, headers);
}

#[test]
fn traceparent_without_a_tracer_is_inherited_unless_the_handler_sets_one() {
    let caller = invoke(1, parent(5, true));
    assert_eq!(send(None, &caller, Vec::new()).headers, parent(5, true));
    for own in [parent(5, false), parent(6, true)] {
        assert_eq!(send(None, &caller, own.clone()).headers, own);
    }
    assert!(Propagation::new(None, caller.id().unwrap(), &[]).is_none());
}

#[test]
fn callee_with_its_own_traceparent_joins_that_trace() {
    let tracer = tracer(1.0, true);
    assert_eq!(trace(&send(Some(&tracer), &request(&tracer, Vec::new()), parent(5, true))), Some(5));
}

#[test]
fn endless_sends_with_forwarded_headers_start_a_new_trace() {
    let tracer = tracer(1.0, true);
    let mut caller = request(&tracer, Vec::new());
    for _ in 0..=DEPTH_MAX {
        assert_eq!((trace(&caller), caller.headers.len()), (Some(7), 2));
        caller = send(Some(&tracer), &caller, caller.headers.clone());
    }
    assert_eq!(trace(&caller), Some(8));
}

#[test]
fn queue_full_then_closed_returns_its_capacity() {
    let tracer = tracer(1.0, true);
    for _ in 0..10 {
        tracer.end_unlogged(&request(&tracer, Vec::new()), &Outcome::default());
    }
    tracer.queue.close();
    let next = || tracer.queue.next_batch(Duration::from_secs(3600)).map(|batch| batch.len());
    assert_eq!([next(), next()], [Some(4), None]);
}

#[test]
fn queue_with_a_batch_size_splits_its_spans() {
    let queue = Arc::new(SpanQueue::new(100).with_batch_spans_max(Some(3)));
    let mut tracer = tracer(1.0, true);
    tracer.queue = Arc::clone(&queue);
    for _ in 0..4 {
        tracer.end_unlogged(&request(&tracer, Vec::new()), &Outcome::default());
    }
    // A full batch does not wait for the timeout.
    assert_eq!(queue.next_batch(Duration::from_secs(3600)).unwrap().len(), 3);
}
