"""Rights while PD and a store run different releases."""

from __future__ import annotations

import pytest

from flaredb.local.waiting import wait_until
from flaredb.server.rights.sealing import AES_SIV_FORMAT, OLD_FORMAT
from flaredb.txn.commands import SEALED, UNOPENED
from tests.cli.rig import run
from tests.integration.test_upgrade import RELEASES, environment_of
from tests.patience import HANG_S

from .rig import running
from .test_lasting import enable, refuses, restart
from .test_locks_of_others import ALIVE_MS


@pytest.mark.process
@pytest.mark.nightly
def test_changes_reach_a_store_beside_0_4(tmp_path):
    old = environment_of("63f811bc", tmp_path)
    with running(tmp_path) as rig:
        enable(rig)
        context, pd, store = rig.context(), rig.cluster.pd, rig.cluster.stores[0].child
        for key, child, environment in (("c", pd, old), ("d", store, old), ("e", pd, None), ("f", store, None)):
            restart(child, environment)
            assert wait_until(lambda key=key: rig.try_rights("grant", "a", "--prefix", key).code == 0, HANG_S)
            assert (refuses(rig, context), refuses(rig, context, key.encode())) == (True, False)


def first(attempt):
    """The first result that is not None."""
    results = []
    assert wait_until(lambda: results.append(attempt()) or results[-1] is not None, HANG_S)
    return results[-1]


@pytest.mark.process
@pytest.mark.thorough
def test_sealed_names_are_opened_during_an_upgrade_from_0_9_and_after_going_back(tmp_path):
    old = environment_of(RELEASES["0.9.0"], tmp_path)
    with running(tmp_path, stores=3) as rig:
        enable(rig)
        stores, ts = rig.cluster.stores, rig.ts()

        def call(at, name, method, **fields):
            """Make that store the leader, and call it."""

            def answered():
                context = rig.context()
                if context.peer.store_id != stores[at].store_id:
                    order = ("transfer-leader", str(context.region_id), str(stores[at].store_id))
                    run("ctl", "operator", "add", *order, "--pd", rig.cluster.url)
                    return None
                rig.channel(name, stores[at].ports.address).close()
                answer = rig.call(name, method, context, at, **fields)
                return None if answer.HasField("region_error") else answer

            return first(answered)

        def name_from(at, form):
            def sealed():
                name = call(at, "a", "KvGet", key=b"a/k", version=rig.ts()).error.locked.primary_lock
                return name if name[-len(SEALED) - 4] == form else None

            return first(sealed)

        def ask(at, name):
            return call(at, "a", "KvCheckTxnStatus", primary_key=name, lock_ts=ts)

        restart(stores[0].child, old)
        write = {"mutations": [{"key": b"b/k"}, {"key": b"a/k"}], "primary_lock": b"b/k", "lock_ttl": ALIVE_MS}
        assert not call(0, "operator", "KvPrewrite", start_version=ts, **write).errors
        of_0_9 = name_from(0, OLD_FORMAT)
        assert name_from(1, OLD_FORMAT) == of_0_9
        assert ask(1, of_0_9).lock_ttl

        restart(stores[0].child)
        with_aes = name_from(1, AES_SIV_FORMAT)
        assert ask(0, with_aes).lock_ttl
        assert ask(0, of_0_9).lock_ttl

        restart(stores[0].child, old)
        assert ask(0, with_aes).error.abort == UNOPENED, "it must not say that there is no such transaction"
        assert ask(0, name_from(1, OLD_FORMAT)).lock_ttl
