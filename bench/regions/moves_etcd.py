"""How long nobody can write when etcd's leader is killed (SIGKILL), for the figure ``race``.

A writer begins at the kill and tries until a write is acknowledged. The killed member then starts again and catches up.
"""

import base64
import json
import time
import urllib.request
from collections.abc import Callable

from bench.harness.demo import await_true, pause
from bench.harness.etcd_cluster import EtcdCluster

GIVE_UP_SECONDS = 30.0
TRY_SECONDS = 0.25
CALM_SECONDS = 1.5


def etcd_recovery_s(cluster: EtcdCluster) -> float:
    """Seconds until a write by one of the two members that are left is acknowledged."""
    leader = cluster.leader()
    assert leader is not None
    others = [address for index, address in enumerate(cluster.addresses) if index != leader]
    turn = 0

    def is_written() -> bool:
        nonlocal turn
        turn += 1
        return _put(others[turn % 2])

    cluster.members[leader].kill()
    took = _until(is_written)
    cluster.members[leader].start()
    await_true(lambda: _put(cluster.addresses[leader]), GIVE_UP_SECONDS, "the killed member takes writes")
    pause(CALM_SECONDS)
    return took


def _until(is_written: Callable[[], bool]) -> float:
    began = time.monotonic()
    while not is_written():
        if time.monotonic() - began > GIVE_UP_SECONDS:
            raise SystemExit(f"no write is taken {GIVE_UP_SECONDS:g} s after the leader was killed")
        pause(0.005)
    return time.monotonic() - began


def _put(address: str) -> bool:
    text = {name: base64.b64encode(name.encode()).decode() for name in ("key", "value")}
    request = urllib.request.Request(f"http://{address}/v3/kv/put", data=json.dumps(text).encode())
    try:
        with urllib.request.urlopen(request, timeout=TRY_SECONDS):
            return True
    except OSError:
        return False
