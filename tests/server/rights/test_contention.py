"""Who sees contended keys, and the clients that hold locks."""

import json
import os

import msgspec
import pytest

from flaredb.errors import LockTimeoutError
from flaredb.status.pd_http import Pd
from flaredb.status.store_pages import ask_store
from tests.cli.rig import run
from tests.client.behaviour import eventually

pytestmark = pytest.mark.process


def test_each_viewer_sees_the_keys_that_it_may_read_as_text(rig):
    own, foreign = [b"a/[/bold]<b>", b"a/\x1b[2J"], b"b/secret"
    for name, keys in (("a", [*own, b"b/forged"]), ("b", [foreign])):
        report = msgspec.msgpack.encode([[key, 100_000] for key in keys])
        rig.call(name, "KvGet", key=keys[0], version=1, asks_expiry=True, contention=report)

    def seen_by(name):
        return {bytes.fromhex(each["key_hex"]) for each in Pd(rig.url(name)).get("/contention")}

    eventually(lambda: seen_by("operator") >= {*own, foreign})
    assert b"b/forged" not in seen_by("operator")
    assert seen_by("a") & {*own, foreign} == {*own}
    assert not seen_by("stranger")
    for name in ("a", "operator"):
        shown = run("top", "--once", "--interval", "0.2", "--pd", rig.url(name)).out
        assert "a/[/bold]<b>" in shown
        assert "a/\\x1b[2J" in shown
        assert ("b/secret" in shown) == (name == "operator")
    metrics = ask_store(rig.cluster.stores[0].ports.status_address, "/metrics", Pd(rig.url("a")).tls).text
    assert float(metrics.split("\nflaredb_txn_conflicts_total ")[1].split()[0]) >= 300_000


def test_a_timeout_leads_to_the_holder(rig):
    def timeout_of(name):
        db, errors = rig.db(name), []

        def times_out():
            with pytest.raises(TimeoutError) as error, db.transaction(pessimistic=True, timeout=0.5) as txn:
                txn.lock(b"b/held")
            errors.append(str(error.value))
            return error.type is LockTimeoutError

        eventually(times_out)
        return errors[-1]

    def holders():
        found = json.loads(run("ctl", "hold", "show", "-o", "json", "--pd", rig.cluster.url).out)
        return {each["name"]: each["holder"] for each in found}

    with rig.db("b").transaction(pessimistic=True) as txn:
        txn.lock(b"b/held")
        name, told, told_tenant = f"txn-{txn.start_ts}", timeout_of("operator"), timeout_of("b")
        holder = holders()[name]
    assert f"(pid {os.getpid()} on " in holder
    assert holder.endswith("with the certificate b")
    assert (name in told, holder in told) == (True, True)
    assert (name in told_tenant, holder in told_tenant) == (True, False)
    eventually(lambda: name not in holders())
