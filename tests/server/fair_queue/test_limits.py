"""The operator sees and limits the clients of a real cluster."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from bench.harness.official_client import connected

from flaredb.local.waiting import wait_until
from flaredb.status.pd_http import Pd, PdRefused
from flaredb.status.slow import slow_requests
from tests.cli.rig import run
from tests.patience import HANG_S
from tests.server.rights.rig import running

pytestmark = [pytest.mark.process, pytest.mark.thorough]


def ctl(rig, *words):
    return run("ctl", "client", *words, "--pd", rig.cluster.url)


def shown(rig):
    return {each["client"]: each for each in json.loads(ctl(rig, "show", "-o", "json").out)}


def is_slowed(put):
    """30 puts at 20 a second take over a second, on any machine."""
    began = time.monotonic()
    for _ in range(30):
        put(b"a/k", b"v")
    return time.monotonic() - began > 1


def test_a_certificate_is_named_and_limited_through_restarts(tmp_path):
    with running(tmp_path) as rig:
        rig.rights("grant", "a", "--prefix", "a/", "--write")
        rig.rights("enable")
        raw, db = rig.raw("a"), rig.db("a")
        assert ctl(rig, "limit", "a", "--requests", "20", "--bytes", "10MiB").code == 0
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda number: db.put(b"a/%d" % number, bytes(1 << 20)), range(8)))
        assert is_slowed(db.put)
        assert "a" in {call["client"] for call in slow_requests(Pd(rig.cluster.url), 50)}
        for child in (rig.cluster.pd, rig.cluster.stores[0].child):
            child.kill()
            child.start()
            child.wait_ready(HANG_S)
        raw.get(b"a/k")
        assert is_slowed(raw.put)

        def is_in_top():
            raw.put(b"a/k", b"v")
            clients = json.loads(run("top", "--interval", "0.2", "-o", "json", "--pd", rig.cluster.url).out)["clients"]
            return [(each["client"], each["limited"]) for each in clients] == [("a", True)]

        assert wait_until(is_in_top, HANG_S)
        assert shown(rig)["a"]["limit"] == {"requests_per_s": 20, "bytes_per_s": 10 << 20}
        assert ctl(rig, "unlimit", "a").code == 0
        raw.put(b"a/k", b"v")
        assert not any(each["limited"] or each["limit"] for each in shown(rig).values())


def test_bad_limits_are_refused_and_an_official_client_is_limited_by_address(tmp_path):
    with running(tmp_path, has_tls=False) as rig:
        for words in ([], ["--requests", "0"], ["--bytes", "0"], ["--bytes", "much"]):
            assert ctl(rig, "limit", "a", *words).code == 2
        assert "has no limit" in ctl(rig, "unlimit", "a").err
        for body in ({"client": "a"}, {"client": "", "bytes_per_s": 1}, {"client": "a", "bytes_per_s": 1 << 64}):
            with pytest.raises(PdRefused, match="must be"):
                Pd(rig.cluster.url).post("/client-limits/set", body)
        for name in ("localhost", "127.0.0.1:5000", "10.0.0.0/8", "(others)"):
            assert "no client of this cluster" in ctl(rig, "limit", name, "--requests", "20").err
        with connected(rig.cluster.plan.pd_address) as client:
            for name in ("127.0.0.1", "anonymous"):
                assert ctl(rig, "limit", name, "--requests", "20").code == 0
                assert is_slowed(client.put)
                assert ctl(rig, "unlimit", name).code == 0


def test_a_call_that_runs_out_of_time_names_the_limit_and_small_ones_go_on(tmp_path):
    large = bytes(4 << 20)
    with running(tmp_path, split_keys=("m",)) as rig, ThreadPoolExecutor(5) as threads:
        raw, db = rig.raw("a"), rig.db("a")
        db.put(b"large", large)
        assert ctl(rig, "limit", "a", "--bytes", "2KiB").code == 0
        raw.put(b"large", large)
        late = [
            *(threads.submit(each.put, b"late", bytes(9000), timeout=12) for each in (raw, db)),
            *(threads.submit(each.get, b"large", timeout=12) for each in (raw, db)),
            threads.submit(db.put_many, {b"a": b"1", b"z": bytes(9000)}, timeout=12),
        ]
        for each in (raw, db):
            assert (each.increment(b"small"), each.get(b"small")) == (1, b"1")
        for call in late:
            with pytest.raises(TimeoutError, match='limited client "a" to 2') as caught:
                call.result()
            assert not caught.value.undetermined
        assert raw._core.small_pages_until_ms
        assert ctl(rig, "unlimit", "a").code == 0
        assert [raw.get(b"late"), *db.get_many([b"late", b"a", b"z"])] == [None] * 4
