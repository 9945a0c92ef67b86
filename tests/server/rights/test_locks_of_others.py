"""What a client sees of transactions that reach beyond its grant, and that it cannot end them."""

import pytest

from flaredb.model.limits import KEY_SIZE_BYTES_MAX
from flaredb.txn.commands import MAX_TS, RANGE_OP, SEALED, RangeMode
from flaredb.wire.pb import kvrpcpb_pb2 as pb

pytestmark = pytest.mark.process
ALIVE_MS = 3_600_000


def prewrite(rig, *keys, ttl=ALIVE_MS, **fields):
    """The operator's locks. The first key is the primary."""
    ts = rig.ts()
    mutations = [{"key": key, "value": b"new"} for key in keys]
    answer = rig.call(
        "operator", "KvPrewrite", mutations=mutations, primary_lock=keys[0], start_version=ts, lock_ttl=ttl, **fields
    )
    assert not answer.errors
    return ts


def lock_range(rig, start, end, mode, primary, ts, ttl=ALIVE_MS):
    fields = {"primary_lock": primary, "start_version": ts, "for_update_ts": ts, "lock_ttl": ttl}
    mutation = {"op": RANGE_OP + mode, "key": start, "value": end}
    assert not rig.call("operator", "KvPessimisticLock", mutations=[mutation], **fields).errors


def locked(rig, ts):
    return [lock.key for lock in rig.call("operator", "KvScanLock", max_version=ts).locks if lock.lock_version == ts]


def commit(rig, ts, *keys):
    assert not rig.call("operator", "KvCommit", keys=keys, start_version=ts, commit_version=rig.ts()).HasField("error")


def test_no_answer_names_a_foreign_key(rig):
    first = prewrite(rig, b"b/secret1", b"a/n1")
    second = prewrite(rig, b"a/n2", b"b/secret2", use_async_commit=True, secondaries=[b"b/secret2"])
    ts, keys = rig.ts(), [b"a/n1", b"a/n2"]
    write = {"mutations": [{"key": key} for key in keys], "primary_lock": keys[0], "start_version": ts}
    for method, fields in [
        ("KvGet", {"key": keys[0], "version": ts}),
        ("KvBatchGet", {"keys": keys, "version": ts}),
        ("KvScan", {"start_key": b"a/n", "end_key": b"a/o", "limit": 9, "version": ts}),
        ("KvScanLock", {"start_key": b"a/n", "end_key": b"a/o", "max_version": ts}),
        ("KvPrewrite", write),
        ("KvPessimisticLock", {**write, "for_update_ts": ts, "wait_timeout": -1}),
        ("KvCheckTxnStatus", {"primary_key": keys[0], "lock_ts": first, "verify_is_primary": True}),
        ("KvCheckTxnStatus", {"primary_key": keys[1], "lock_ts": second}),
        ("KvCleanup", {"key": keys[1], "start_version": second, "current_ts": ts}),
    ]:
        assert b"secret" in rig.call("operator", method, **fields).SerializeToString(), method
        answer = rig.call("a", method, **fields)
        assert "lock_version" in str(answer), answer
        assert b"secret" not in answer.SerializeToString(), answer
    commit(rig, first, b"b/secret1", b"a/n1")
    commit(rig, second, b"a/n2", b"b/secret2")


@pytest.mark.parametrize("key", [b"a/live", b"shared/live"])
@pytest.mark.parametrize("source", ["", "flaredb-fate"])
def test_a_running_transaction_cannot_be_ended(rig, key, source):
    ts = prewrite(rig, b"b/live", key)
    context = rig.context()
    context.request_source = source
    sealed = rig.call("a", "KvGet", key=key, version=rig.ts()).error.locked.primary_lock
    status = rig.call("a", "KvCheckTxnStatus", context, primary_key=sealed, lock_ts=ts, current_ts=MAX_TS)
    assert status.lock_ttl >= ALIVE_MS - 60_000
    assert rig.call("a", "KvCleanup", context, key=sealed, start_version=ts).error.HasField("locked")
    for method, fields in [
        ("KvResolveLock", {"start_version": ts}),
        ("KvResolveLock", {"start_version": ts, "commit_version": ts + 1, "keys": [key]}),
        ("KvBatchRollback", {"start_version": ts, "keys": [key]}),
        ("KvCommit", {"start_version": ts, "commit_version": ts + 1, "keys": [key]}),
        ("KvDeleteRange", {"start_key": key, "end_key": key + b"z"}),
    ]:
        assert "may not" in str(rig.call("a", method, context, **fields)), method
    assert rig.call("a", "KvCheckTxnStatus", primary_key=sealed, lock_ts=ts + 1).error.abort
    # As after rights were disabled: "no such transaction" would make the client drop a committed value.
    assert rig.call("operator", "KvCheckTxnStatus", primary_key=sealed, lock_ts=ts).error.abort
    assert rig.call("operator", "KvCleanup", key=sealed, start_version=ts).error.abort
    assert sorted(locked(rig, ts)) == sorted([b"b/live", key])
    commit(rig, ts, b"b/live", key)


def test_a_scan_for_writable_locks_names_no_others(rig):
    keys = [b"c/secret", b"a/own", b"b/own", b"shared/own"]
    ts = prewrite(rig, *keys)

    def scan(name, **fields):
        answer = rig.call(name, "KvScanLock", max_version=ts, **fields)
        assert b"secret" not in answer.SerializeToString()
        return "refused" if "may not" in str(answer) else [it.key for it in answer.locks if it.lock_version == ts]

    assert scan("a", writable_only=True) == [b"a/own"]
    assert scan("b", writable_only=True) == [b"b/own", b"shared/own"]
    assert scan("b") == scan("b", writable_only=True, start_key=b"c", end_key=b"d") == "refused"
    commit(rig, ts, *keys)


def test_commands_on_a_whole_region_leave_other_keys_alone(rig):
    ts = prewrite(rig, b"b/whole", ttl=1)
    lock = {"primary_lock": b"b/held", "start_version": ts, "for_update_ts": ts, "lock_ttl": 1}
    assert not rig.call("b", "KvPessimisticLock", mutations=[{"key": b"b/held"}], **lock).errors
    assert rig.call("a", "KvResolveLock", start_version=ts) == pb.ResolveLockResponse()
    assert not rig.call("a", "KVPessimisticRollback", start_version=ts, for_update_ts=MAX_TS).errors
    assert locked(rig, ts) == [b"b/held", b"b/whole"]
    rig.call("b", "KvResolveLock", start_version=ts)
    assert locked(rig, ts) == []


def test_a_reader_leaves_no_record(rig):
    ts = rig.ts()
    rig.call("a", "KvResolveLock", start_version=ts, keys=[b"shared/record"])
    write = {"mutations": [{"key": b"shared/record"}], "primary_lock": b"shared/record", "start_version": ts}
    assert not rig.call("b", "KvPrewrite", **write).errors
    commit(rig, ts, b"shared/record")


@pytest.mark.parametrize("is_committed", [True, False])
@pytest.mark.parametrize("is_async", [True, False])
def test_a_reader_gets_past_an_abandoned_lock(rig, is_committed, is_async):
    primary, key = (b"%s/left%d%d" % (prefix, is_committed, is_async) for prefix in (b"b", b"shared"))
    secondaries = [key] if is_committed else [key, b"b/never"]
    ts = prewrite(rig, primary, key, ttl=1, use_async_commit=is_async, secondaries=secondaries * is_async)
    if is_committed and not is_async:
        commit(rig, ts, primary)
    assert rig.db("a").get(key) == (b"new" if is_committed else None)


def test_a_writer_gets_past_an_async_commit_with_foreign_secondaries(rig):
    prewrite(rig, b"a/async", b"b/async", ttl=1, use_async_commit=True, secondaries=[b"b/async"])
    assert rig.db("a").get_and_set(b"a/async", b"mine") == b"new"
    assert rig.db("b").get(b"b/async") == b"new"


def test_range_locks_do_not_end_by_a_guessed_start_ts(rig):
    ts = rig.ts()
    lock_range(rig, b"b/r", b"b/s", RangeMode.EXCLUSIVE, b"b/r", ts)
    one_phase = {"mutations": [{"key": b"a/guess"}], "primary_lock": b"a/guess", "try_one_pc": True}
    for method, fields in [
        ("KvPrewrite", one_phase),
        ("KvBatchRollback", {"keys": [b"a/guess"]}),
        ("KvResolveLock", {"keys": [b"a/guess"]}),
        ("KvResolveLock", {}),
        ("KVPessimisticRollback", {"keys": [b"a/guess"], "for_update_ts": MAX_TS}),
        ("KVPessimisticRollback", {"for_update_ts": MAX_TS}),
    ]:
        assert b"b/r" not in rig.call("a", method, start_version=ts, **fields).SerializeToString()
        assert rig.call("operator", "KvCheckTxnStatus", primary_key=b"b/r", lock_ts=ts).lock_ttl, method
    assert not rig.call("b", "KVPessimisticRollback", start_version=ts, for_update_ts=MAX_TS).errors


def test_an_abandoned_range_delete_from_outside_is_finished(rig):
    db = rig.db("a")
    db.put(b"a/0gone", b"old")
    ts = prewrite(rig, b"b/deleter", ttl=1)
    lock_range(rig, b"a!", b"a/1", RangeMode.DELETE, b"b/deleter", ts, ttl=1)
    met = rig.call("a", "KvGet", key=b"a/0gone", version=rig.ts())
    assert met.error.locked.key == b"a/0gone"
    assert b"deleter" not in met.SerializeToString()
    commit(rig, ts, b"b/deleter")
    assert db.get(b"a/0gone") is None
    db.put(b"a/0gone", b"again")


def test_a_reader_gets_past_a_lock_whose_primary_is_a_longest_key(rig):
    primary = b"b/".ljust(KEY_SIZE_BYTES_MAX, b"x")
    commit(rig, prewrite(rig, primary, b"a/long"), primary)
    assert rig.db("a").get(b"a/long") == b"new"


def test_a_writer_gets_past_a_range_lock_whose_primary_is_longer_than_keys(rig):
    start = b"a/range".ljust(KEY_SIZE_BYTES_MAX + 1, b"\0")
    lock_range(rig, start, b"a/rangez", RangeMode.SHARED, start, rig.ts(), ttl=1)
    rig.db("a").put(b"a/range1", b"mine")


@pytest.mark.parametrize("bad", [b"a/".ljust(2 * KEY_SIZE_BYTES_MAX, b"x"), b"a/" + SEALED], ids=["long", "sealed"])
def test_no_lock_is_placed_that_nobody_could_finish(rig, bad):
    """It would stop the garbage collection of all clients."""
    ts = rig.ts()
    key, whole = {"key": b"a/stuck"}, {"op": RANGE_OP + RangeMode.SHARED, "key": b"a/stuck", "value": b"a/stucl"}
    for method, fields in [
        ("KvPrewrite", {"mutations": [key], "primary_lock": bad}),
        ("KvPessimisticLock", {"mutations": [key], "primary_lock": bad, "for_update_ts": ts}),
        ("KvPessimisticLock", {"mutations": [whole], "primary_lock": bad, "for_update_ts": ts}),
    ]:
        assert rig.call("a", method, start_version=ts, **fields).errors[0].abort
    if not bad.endswith(SEALED):
        fields = {"primary_lock": b"a/stuck", "use_async_commit": True, "secondaries": [bad]}
        assert rig.call("a", "KvPrewrite", mutations=[key], start_version=ts, **fields).errors[0].abort
    assert locked(rig, ts) == []


def test_a_refused_question_about_secondaries_does_not_look_like_a_rollback(rig):
    """client-go does not read the response's own error, and takes missing locks for a rollback."""
    assert "may not" in rig.call("a", "KvCheckSecondaryLocks", keys=[b"b/k"], start_version=5).region_error.message
