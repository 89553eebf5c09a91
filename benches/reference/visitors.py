"""The readers of the soak test. They keep opening and closing watches, live queries and connections."""

import json
import random
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse
from itertools import cycle
from threading import Event
from uuid import uuid4

from hosts import ComparisonError

# As in bench-soak.rs.
DEPOTS = 16
TIMEOUT_SECONDS = 30
WATCH_SECONDS = 5
RESULTS_MAX = 3
IDLE_WATCHES = 10
INDEX = "/restate/index/Order/by_stage"
EVENTS = "text/event-stream"


@contextmanager
def opened(ingress: str, path: str, accept: str, read_seconds: int = TIMEOUT_SECONDS) -> Iterator[HTTPResponse]:
    with closing(HTTPConnection(ingress, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("GET", path, headers={"accept": accept})
        with connection.getresponse() as response:
            if response.status != 200:
                raise ComparisonError(f"{path} returned {response.status}: {response.read().decode()}")
            if connection.sock:
                connection.sock.settimeout(read_seconds)
            yield response


def count_changes(ingress: str, path: str) -> int:
    """Watches `path` for some seconds, and returns the number of results after the first."""
    results = 0
    deadline = time.monotonic() + WATCH_SECONDS
    with opened(ingress, path, EVENTS, WATCH_SECONDS) as response, suppress(TimeoutError):
        while results < RESULTS_MAX and time.monotonic() < deadline:
            line = response.readline()
            if not line or line.startswith((b"event: error", b"event: failure")):
                raise ComparisonError(f"the watch of {path} has failed")
            results += line.startswith(b"data: ")
    if results == 0:
        raise ComparisonError(f"the watch of {path} has sent no result in {WATCH_SECONDS} s")
    return results - 1


def visit(ingress: str) -> dict[str, int]:
    with ExitStack() as stack:
        for _ in range(IDLE_WATCHES):
            stack.enter_context(opened(ingress, f"/Order/{uuid4()}/calls", EVENTS))
        # The oldest open orders follow the deleted rows of all closed ones.
        page = json.load(stack.enter_context(opened(ingress, f"{INDEX}?eq=open&limit=10", "application/json")))
        return {
            "hits of queries": len(page["hits"]),
            "changes of live queries": count_changes(ingress, f"{INDEX}/count?eq=open"),
            "deliveries seen by watches": count_changes(ingress, f"/Depot/{random.randrange(DEPOTS)}/deliveries"),
        }


def visit_until(stop: Event, ingresses: list[str], counted_from: float) -> Counter[str]:
    """Returns the sums, by node, of the visits that end after the monotonic time `counted_from`."""
    sums: Counter[str] = Counter()
    in_turn = cycle(ingresses)
    while True:
        ingress = next(in_turn)
        try:
            counts = {f"{name} at {ingress}": count for name, count in visit(ingress).items()}
        except (OSError, HTTPException) as error:
            raise ComparisonError(f"a reader has failed: {error!r}") from error
        sums.update(counts if time.monotonic() > counted_from else dict.fromkeys(counts, 0))
        if stop.wait(1):
            return sums
