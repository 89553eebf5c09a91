"""A service that suspends at every wait and exports a span of its own."""

import json
import os
import time
from datetime import timedelta
from http.client import HTTPConnection

import restate
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

tour = restate.Service("Tour", inactivity_timeout=timedelta(milliseconds=1))


def export(traceparent: str) -> None:
    _, trace, parent, _ = traceparent.split("-")
    request = ExportTraceServiceRequest()
    span = request.resource_spans.add().scope_spans.add().spans.add()
    span.name = "python"
    span.trace_id, span.span_id, span.parent_span_id = bytes.fromhex(trace), os.urandom(8), bytes.fromhex(parent)
    span.start_time_unix_nano = span.end_time_unix_nano = time.time_ns()
    collector = HTTPConnection(os.environ["COLLECTOR"].removeprefix("http://"))
    headers = {"content-type": "application/x-protobuf", "x-key": "secret key"}
    collector.request("POST", "/v1/traces", request.SerializeToString(), headers)
    collector.getresponse().read()
    collector.close()


@tour.handler()
async def go(ctx: restate.Context, keys: list[str]) -> str:
    headers = ctx.request().attempt_headers
    await ctx.run_typed("export", lambda: export(headers["traceparent"]))
    await ctx.sleep(timedelta(milliseconds=50))
    await ctx.generic_call("Ring", "pass", json.dumps(keys).encode(), key="first")
    await ctx.generic_call("Approval", "run", b'"secret document"', key="tour")
    await ctx.generic_call("Job", "finish", b"", key="tour")
    return headers["tracestate"]


app = restate.app([tour])
