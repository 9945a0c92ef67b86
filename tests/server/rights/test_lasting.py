"""Rights through restarts, PD's absence and recovery, new stores, and beside the release before."""

import shutil
from functools import partial

import pytest

from flaredb.errors import RequestRefusedError
from flaredb.local.plan import private_ports
from flaredb.local.waiting import wait_until
from flaredb.rpc.errors import RpcError
from flaredb.status.pd_http import Pd, PdRefused
from tests.cli.rig import run
from tests.integration.cluster import PORTS
from tests.patience import HANG_S

from .rig import running

pytestmark = [pytest.mark.process, pytest.mark.thorough]


def enable(rig):
    rig.rights("grant", "a", "--prefix", "a/", "--write")
    rig.rights("enable")


def restart(child, environment=None):
    child.kill()
    child.environment = environment or {}
    child.start()
    child.wait_ready(HANG_S)


def refuses(rig, context, key=b"b/k", store=0):
    rig.channel("a", rig.cluster.stores[store].ports.address).close()
    return "may not read" in rig.call("a", "RawGet", context, store, key=key).error


def test_without_tls_they_cannot_be_enabled(tmp_path):
    with running(tmp_path, has_tls=False) as rig:
        ran = rig.try_rights("enable")
        assert (ran.code, "rights need TLS" in ran.err) == (1, True)


def test_enabling_ends_a_watch_that_was_open(tmp_path):
    with running(tmp_path) as rig:
        watch = rig.raw("a").watch(prefix=b"b/")
        assert watch.next(0.2) is None
        enable(rig)
        rig.raw("operator").put(b"b/k", b"secret")
        with pytest.raises(RequestRefusedError, match="may not read"):
            watch.next(HANG_S)


def test_stores_enforce_them_without_pd_and_from_their_first_call(tmp_path):
    with running(tmp_path) as rig:
        enable(rig)
        context, first = rig.context(), rig.cluster.stores[0].child
        second = rig.cluster.add_store(private_ports(PORTS)).child
        assert refuses(rig, context, store=1)
        second.kill()
        assert "until they reach PD" in rig.try_rights("revoke", "a").out
        assert "does not answer" in rig.try_rights("enable").err
        assert rig.try_rights("grant", "a", "--prefix", "c/").code == 1
        restart(second)
        assert (refuses(rig, context, b"a/k", 1), refuses(rig, context, b"c/k", 1)) == (True, False)
        rig.cluster.pd.kill()
        restart(first)
        assert (refuses(rig, context, b"a/k"), refuses(rig, context, b"c/k")) == (True, False)


@pytest.mark.parametrize("source", ["cluster-id", "older backup"])
def test_a_rebuilt_pd_gets_them_from_the_stores(tmp_path, source):
    with running(tmp_path) as rig:
        cluster, backup = rig.cluster, str(tmp_path / "pd.json")
        assert run("ctl", "pd", "backup", backup, "--pd", cluster.url).code == 0
        enable(rig)
        context, directory = rig.context(), tmp_path / cluster.pds[0].name
        way = (
            ["--cluster-id", str(Pd(cluster.url).cluster().id)] if source == "cluster-id" else ["--from-backup", backup]
        )
        cluster.pd.kill()
        cluster.stores[0].child.kill()
        shutil.rmtree(directory)
        assert run("pd", "recover", "--data-dir", str(directory), *way).code == 0
        restart(cluster.pd)
        assert "was rebuilt" in rig.try_rights("grant", "x", "--prefix", "x").err
        with pytest.raises(RpcError, match="was rebuilt"):
            rig.at_pd("a", "UpdateGCSafePoint", safe_point=1)
        restart(cluster.stores[0].child)
        assert refuses(rig, context)
        assert wait_until(lambda: rig.try_rights("grant", "a", "--prefix", "c/").code == 0, HANG_S)
        assert [refuses(rig, context, key) for key in (b"a/k", b"b/k", b"c/k")] == [False, True, False]
        with pytest.raises(RpcError, match="may not move"):
            rig.at_pd("a", "UpdateGCSafePoint", safe_point=1)


def test_a_change_at_an_old_copy_of_pd_is_refused_until_it_is_settled(tmp_path):
    with running(tmp_path) as rig:
        cluster, store, directory = rig.cluster, rig.cluster.stores[0].child, tmp_path / rig.cluster.pds[0].name
        cluster.pd.kill()
        shutil.copytree(directory, tmp_path / "copy")
        restart(cluster.pd)
        assert wait_until(lambda: rig.try_rights("enable").code == 0, HANG_S)
        enable(rig)
        context = rig.context()
        cluster.pd.kill()
        store.kill()
        shutil.rmtree(directory)
        (tmp_path / "copy").rename(directory)
        restart(cluster.pd)
        assert "until they reach PD" in rig.try_rights("grant", "x", "--prefix", "x/").out
        restart(store)
        settle = ["settle", "--keep", str(context.peer.store_id)]
        assert wait_until(lambda: " ".join(settle) in " ".join(run("status", "--pd", cluster.url).out.split()), HANG_S)
        assert refuses(rig, context)
        with pytest.raises(RpcError, match="may not move"):
            rig.at_pd("a", "UpdateGCSafePoint", safe_point=1)
        assert rig.rights("show").splitlines()[-2:] == [
            f"a\tb'a/'\tread, write\tyes\tstore {settle[2]}",
            "x\tb'x/'\tread\tno\tPD",
        ]
        assert "conflicting" in rig.try_rights("grant", "y", "--prefix", "y/").err
        assert "keep must be" in rig.try_rights("settle", "--keep", "999").err
        rig.rights(*settle)
        assert "nothing to settle" in rig.try_rights(*settle).err
        rig.rights("grant", "a", "--prefix", "c/")
        assert [refuses(rig, context, key) for key in (b"a/k", b"b/k", b"c/k")] == [False, True, False]


def logged(children, *words):
    lines = (line for child in children for line in child.log_path.read_text().splitlines())
    return any(all(word in line for word in words) for line in lines)


def test_every_member_of_pd_enforces_them(tmp_path):
    with running(tmp_path, pds=3) as rig:
        enable(rig)
        for member in rig.cluster.pds:
            address = member.ports.address
            assert wait_until(lambda address=address: Pd(rig.url("a", address)).get("/rights/own")["confined"], HANG_S)
            with pytest.raises(RpcError, match='"a" may not move'):
                rig.at_pd("a", "UpdateGCSafePoint", address, safe_point=1)
            with pytest.raises(PdRefused, match='"a" may not see'):
                Pd(rig.url("a", address)).get("/regions")
            Pd(rig.url("operator", address)).post("/rights/grant", {"name": member.name, "gc": True})
            for nodes in (rig.cluster.pds, rig.cluster.stores):
                children, change = [node.child for node in nodes], f"grant {member.name} --gc"
                assert wait_until(partial(logged, children, change, "operator at 127.0.0.1"), HANG_S)
            rig.at_pd("a", "SetGCBarrier", address, barrier_id="own", barrier_ts=rig.ts(), ttl_seconds=600)
        assert [each.barrier_id for each in rig.at_pd("operator", "GetGCState").gc_state.gc_barriers] == ["@a:own"]
        context = rig.context()
        rig.cluster.pds[rig.cluster.pd_leader_number(HANG_S) - 1].child.kill()
        assert wait_until(lambda: rig.try_rights("grant", "a", "--prefix", "c/").code == 0, HANG_S)
        assert not refuses(rig, context, b"c/k")


def test_a_store_whose_openssl_lacks_the_cipher_never_serves_under_them(tmp_path):
    (site := tmp_path / "site").mkdir()
    (site / "sitecustomize.py").write_text(
        "from cryptography.exceptions import UnsupportedAlgorithm\n"
        "from cryptography.hazmat.primitives.ciphers import aead\n"
        "def lacking(key): raise UnsupportedAlgorithm('not in this OpenSSL')\n"
        "aead.AESSIV = lacking\n"
    )
    with running(tmp_path) as rig:
        store, lacking = rig.cluster.stores[0].child, {"PYTHONPATH": str(site)}
        restart(store, lacking)
        assert "lacks AES-SIV" in rig.try_rights("enable").err
        restart(store)
        enable(rig)
        store.kill()
        store.environment = lacking
        store.start()
        assert wait_until(lambda: not store.is_running(), HANG_S)
        assert "lacks AES-SIV" in store.log_tail()
        restart(store)
        assert refuses(rig, rig.context())
