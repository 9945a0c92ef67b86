"""A worker of ``python -m bench workers``, with the FlareDB of its side.

It responds to each line of JSON with one, and ends with its input. The first line has the arguments of ``work``.
"""

import json
import sys
import time
from collections.abc import Callable
from contextlib import closing
from typing import Any

from bench.applications.workers_calls import FlareCalls, PostgresCalls


def work(worker: int, url: str) -> None:
    """Make the calls that the input asks for."""
    kinds: dict[str, Any] = {"flaredb": FlareCalls, "postgresql": PostgresCalls}
    if (scheme := url.partition(":")[0]) not in kinds:  # the other sides' workers do not load gRPC
        from bench.applications.workers_peers import EtcdCalls, MongoCalls

        kinds = {"mongodb": MongoCalls, "etcd": EtcdCalls}
    with closing(kinds[scheme](worker, url)) as calls:
        _respond(None)
        for name, seconds in map(json.loads, sys.stdin):
            _respond(repeat(getattr(calls, name), seconds))


def repeat(call: Callable[[], None], seconds: float) -> dict[str, Any]:
    """Call for so long, and at least once. Returns the moments between the calls, and the CPU time of all."""
    cpu_before_s, moments = time.process_time(), [time.monotonic()]
    while moments[-1] - moments[0] <= seconds:
        call()
        moments.append(time.monotonic())
    return {"moments": moments, "cpu_s": time.process_time() - cpu_before_s}


def _respond(result: Any) -> None:
    print(json.dumps(result), flush=True)


if __name__ == "__main__":
    work(**json.loads(sys.stdin.readline()))
