"""Rights while PD and stores run different releases."""

import pytest

from flaredb.local.waiting import wait_until
from flaredb.server.rights.sealing import AES_SIV_FORMAT
from flaredb.txn.commands import SEALED
from tests.cli.rig import run
from tests.patience import HANG_S
from tests.releases.commits import LAST, environment_of

from .rig import running
from .test_lasting import enable, restart
from .test_locks_of_others import ALIVE_MS


def first(attempt):
    """The first result that is not None."""
    results = []
    assert wait_until(lambda: results.append(attempt()) or results[-1] is not None, HANG_S)
    return results[-1]


@pytest.mark.process
@pytest.mark.thorough
def test_sealed_names_and_rights_are_shared_with_a_store_of_the_last_release(tmp_path):
    old = environment_of(LAST, tmp_path)
    with running(tmp_path, stores=3) as rig:
        restart(rig.cluster.stores[0].child, old)
        restart(rig.cluster.pd, old)
        assert wait_until(lambda: rig.try_rights("enable").code == 0, HANG_S)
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

        def name_from(at):
            def sealed():
                name = call(at, "a", "KvGet", key=b"a/k", version=rig.ts()).error.locked.primary_lock
                return name if name[-len(SEALED) - 4] == AES_SIV_FORMAT else None

            return first(sealed)

        def ask(at, name):
            return call(at, "a", "KvCheckTxnStatus", primary_key=name, lock_ts=ts)

        write = {"mutations": [{"key": b"b/k"}, {"key": b"a/k"}], "primary_lock": b"b/k", "lock_ttl": ALIVE_MS}
        assert not call(0, "operator", "KvPrewrite", start_version=ts, **write).errors
        assert name_from(0) == name_from(1)
        assert ask(1, name_from(0)).lock_ttl
        assert ask(0, name_from(1)).lock_ttl
