"""FlareDB's client inside a grant and at its edges, and the commands of operators."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from dataclasses import dataclass, make_dataclass

import pytest

from flaredb.errors import ClientError, RequestRefusedError
from flaredb.local.waiting import wait_until
from flaredb.recipes import Counter, Lock, Queue, RateLimiter
from flaredb.server.rights.table import LINES_MAX
from flaredb.tuples import pack
from tests.cli.rig import run
from tests.client.direct_rig import direct  # noqa: F401
from tests.patience import HANG_S

pytestmark = pytest.mark.process
KINDS = pytest.mark.parametrize("kind", ["raw", "db"])


def test_a_direct_link_has_its_clients_certificate_and_rights(rig, direct):  # noqa: F811
    a = rig.db("a")
    for call in (lambda: a.get(b"b/1"), lambda: a.put(b"shared/direct", b"")):

        def is_refused_directly(call=call):
            direct.warm(a, b"a/direct")
            before = len(direct.answered + direct.failed)
            with pytest.raises(RequestRefusedError, match='client "a" may not'):
                call()
            return len(direct.answered + direct.failed) > before

        assert wait_until(is_refused_directly, HANG_S)


@KINDS
def test_calls_inside_and_outside(rig, kind):
    a, b = getattr(rig, kind)("a"), getattr(rig, kind)("b")
    b.put_many({b"b/1": b"theirs", b"shared/1": b"ours"})
    a.put_many({b"a/c/%d" % number: b"1" for number in range(5)}, ttl=600)
    assert a.increment(b"a/c/1") == 2
    assert (a.count(prefix=b"a/c/"), a.get(b"shared/1")) == (5, b"ours")
    assert len(list(a.scan(prefix=b"a/c/", reverse=True))) == 5
    assert [key for key, _ in a.scan(start=b"a/c/", limit=2)] == [b"a/c/0", b"a/c/1"]
    for call in (
        lambda: a.get(b"b/1"),
        lambda: a.get_many([b"a/c/1", b"b/1"]),
        lambda: a.put(b"shared/ttl", b"", ttl=5),
        lambda: a.put_many({b"a/c/9": b"", b"b/1": b""}),
        lambda: list(a.scan(prefix=b"b/")),
        lambda: list(a.scan(start=b"a/c/")),
        lambda: a.count(b"a/c/", b"c"),
        lambda: a.delete_range(prefix=b"shared/"),
        lambda: a.delete_range(everything=True),
    ):
        with pytest.raises(RequestRefusedError, match='client "a" may not') as caught:
            call()
        assert type(caught.value) is RequestRefusedError
    a.delete_range(prefix=b"a/c/")
    assert (a.count(prefix=b"a/c/"), b.get(b"b/1")) == (0, b"theirs")


@KINDS
def test_a_page_that_is_full_by_its_size_is_not_the_end_of_a_grant(rig, kind):
    db = getattr(rig, kind)("a")
    rows = [(b"a/large/%d" % number, bytes(600_000)) for number in range(4)]
    db.put_many(rows, timeout=HANG_S)
    assert list(db.scan(start=b"a/large/", limit=4)) == rows
    assert list(db.scan(end=b"a/large0", reverse=True, limit=4)) == rows[::-1]
    assert db.get_dict(dict(rows)) == dict(rows)
    db.delete_many(dict(rows))


@KINDS
def test_recipes(rig, kind):
    db = getattr(rig, kind)("a")
    with Lock(db, b"a/lock", ttl=60):
        Counter(db, b"a/counter").add()
    queue = Queue(db, b"a/queue/")
    queue.put(b"job")
    assert queue.claim(timeout=HANG_S) is not None
    assert RateLimiter(db, b"a/rates/", limit=1, per=60).allow("x")


@pytest.mark.parametrize("reads", ["key", "range"])
def test_a_transaction_that_loses_on_keys_which_it_may_only_read(rig, reads):
    a, b, attempts = rig.db("a"), rig.db("b"), []

    def work(txn):
        attempts.append(txn.get(b"shared/rate") if reads == "key" else list(txn.scan(prefix=b"shared/rate")))
        if len(attempts) < 4:
            b.increment(b"shared/rate")
        txn.put(b"a/result", b"done")

    a.run_transaction(work)
    assert len(attempts) == 4


def test_a_refused_lock_releases_those_taken_with_it(rig):
    a = rig.db("a")
    with pytest.raises(RequestRefusedError), a.transaction(pessimistic=True) as txn:
        txn.lock(b"a/taken", b"b/refused")
    ts = rig.ts()
    bounds = {"start_key": b"a/taken", "end_key": b"a/takeo", "max_version": ts}
    assert wait_until(lambda: not rig.call("a", "KvScanLock", **bounds).locks, HANG_S)


@KINDS
def test_revoking_ends_open_connections_and_watches(rig, kind):
    rig.rights("grant", "guest", "--prefix", "b/w/")
    guest, b = getattr(rig, kind)("guest"), getattr(rig, kind)("b")
    watch = guest.watch(prefix=b"b/w/")
    with ThreadPoolExecutor(1) as pool:
        b.put(b"b/w/1", b"seen")
        assert watch.next(HANG_S).value == b"seen"
        waiting = pool.submit(watch.next, HANG_S)
        rig.rights("revoke", "guest")
        with pytest.raises(RequestRefusedError, match='"guest" may not read'):
            waiting.result()
    with pytest.raises(RequestRefusedError, match="b/w/1"):
        guest.get(b"b/w/1")


def test_refusals_are_logged_but_not_all(rig):
    context = rig.context()
    for _ in range(300):
        rig.call("flooder", "RawGet", context, key=b"b/wanted")
    log = rig.cluster.stores[0].child.log_path
    assert wait_until(lambda: "flooder" in log.read_text(), HANG_S)
    lines = [line for line in log.read_text().splitlines() if "flooder" in line]
    assert ("may not read key" in lines[0], "b/wanted" in log.read_text()) == (True, False)
    assert len(lines) <= 10 * LINES_MAX


def test_a_change_fails_if_the_access_that_it_takes_away_remains(rig):
    def left(*words):
        ran = rig.try_rights(*words)
        assert ran.code == bool(ran.err), ran
        return ran.err

    assert not left("grant", "wide", "--prefix", "w/", "--prefix", "w/a/", "--prefix", "w/b/")
    assert "may still read w/a/, by its grant of w/" in left("revoke", "wide", "--prefix", "w/a/")
    assert "may still read w/b/, by its grant of w/b/" in left("revoke", "wide", "--prefix", "w/")
    assert not left("grant", "wide", "--prefix", "w/", "--write")
    assert "write w/a/, by its grant of w/" in left("grant", "wide", "--prefix", "w/a/")
    assert not left("grant", "wide", "--prefix", "")
    assert not left("revoke", "wide", "--prefix", "", "--prefix", "w/", "--prefix", "w/a/", "--prefix", "w/b/")
    rig.rights("disable")
    try:
        assert not left("grant", "wide", "--prefix", "w/")
        assert "flaredb ctl rights enable" in left("revoke", "wide")
    finally:
        rig.rights("enable")
    assert "wide" not in rig.rights("show")


def test_the_commands(rig):
    rig.rights("grant", "c", "--prefix", "c/", "--prefix", "hex:ff", "--write", "--gc")
    rig.rights("grant", "c", "--prefix", "c/")
    rows = [line.split("\t") for line in rig.rights("show").splitlines() if line.startswith("c\t")]
    assert [row[2] for row in rows] == ["read", "read, write", "gc"]
    for words, reason in [
        (["revoke", "c", "--prefix", "c/x"], "has no grant of the prefix"),
        (["revoke", "nobody"], "nothing is granted"),
        (["grant", "c"], "--prefix"),
        (["grant", "", "--prefix", "c/"], "name must be"),
        (["grant", "operator", "--prefix", "c/"], "has all rights"),
    ]:
        ran = rig.try_rights(*words)
        assert (ran.code != 0, reason in ran.err) == (True, True), ran
    rig.rights("revoke", "c", "--prefix", "c/", "--gc")
    rig.raw("c").put(b"\xff\xff", b"")
    rig.rights("disable")
    try:
        assert rig.raw("c").get(b"b/none") is None
    finally:
        rig.rights("enable")


def test_a_commit_after_a_revocation_is_refused_and_no_conflict(rig):
    rig.rights("grant", "brief", "--prefix", "brief/", "--write")
    txn = rig.db("brief").transaction(pessimistic=True)
    txn.put(b"brief/1", b"")
    rig.rights("revoke", "brief")
    with pytest.raises(RequestRefusedError, match='client "brief" may not'):
        txn.commit()


def test_a_client_sees_its_own_grants_as_they_are_in_force(rig):
    rig.rights("grant", "nested", "--prefix", "n/below/")
    rig.rights("grant", "nested", "--prefix", "n/", "--write")
    shown = run("ctl", "rights", "show", "--pd", rig.url("nested")).out
    rows = [line.split("\t") for line in shown.splitlines() if line.endswith("yes")]
    assert rows == [["nested", prefix, "read, write", "yes"] for prefix in ("b'n/'", "b'n/below/'")]
    assert "nothing is granted to this client" in run("ctl", "rights", "show", "--pd", rig.url("stranger")).out


@pytest.mark.parametrize("reverse", [False, True])
def test_a_scan_whose_limit_ends_inside_the_grant(rig, reverse):
    prefix = b"limit%d/" % reverse
    rig.rights("grant", "scanner", "--prefix", prefix.decode(), "--write")
    db, bounds = rig.db("scanner"), (b"", prefix + b"z") if reverse else (prefix, None)
    db.put_many({prefix + b"%03d" % number: b"" for number in range(100)})
    for limit in (64, 65, 100):
        assert len(list(db.scan(*bounds, limit=limit, reverse=reverse))) == limit
    for pessimistic in (False, True):
        with db.transaction(pessimistic=pessimistic) as txn:
            txn.delete(prefix + b"050")
            txn.put_many({prefix + key: b"" for key in (b"!", b"#", b"x", b"y")})
            for limit in (65, 101, 103):
                assert len(list(txn.scan(*bounds, limit=limit, reverse=reverse))) == limit
            with pytest.raises(RequestRefusedError):
                list(txn.scan(*bounds, limit=104, reverse=reverse))
            txn.delete_many([prefix + key for key in (b"!", b"#", b"x", b"y")])


@pytest.mark.thorough
@pytest.mark.parametrize(("reads", "pessimistic"), [("key", False), ("range", False), ("range", True)])
def test_a_reader_blocks_no_writer_and_is_told_why_it_always_loses(rig, reads, pessimistic):
    a, b, attempts = rig.db("a"), rig.db("b"), []

    def work(txn):
        attempts.append(txn.get(b"shared/rate") if reads == "key" else list(txn.scan(prefix=b"shared/rate")))
        with ThreadPoolExecutor(1) as other:
            other.submit(Context().run, b.increment, b"shared/rate").result()
        txn.put(b"a/result", b"done")

    for timeout in (0.5, 5, 50):  # a slow machine needs more time to get as far as the lock
        attempts.clear()
        with pytest.raises(ClientError) as caught:
            a.run_transaction(work, pessimistic=pessimistic, timeout=timeout)
        if len(attempts) > 3:
            break
    assert 'client "a" may not write' in str(caught.value)


@dataclass
class Note:
    id: int
    topic: int


def test_a_list_returns_no_row_outside_the_grant(rig):
    def notes_of(name):
        return rig.db(name).table("notes", Note, key="id", indexes={"topic": "topic"})

    notes_of("operator").put_many([Note(1, 1), Note(2, 2), Note(3, 3)])
    granted = [pack(("table", "notes", *rest)) for rest in (["definition"], ["index"], ["row", 1], ["row", 3])]
    rig.rights("grant", "lister", *[f"--prefix=hex:{prefix.hex()}" for prefix in granted])
    index = notes_of("lister").index("topic")
    for _ in range(2):
        assert index.page(prefixes=[1, 3]).records == [Note(1, 1), Note(3, 3)]
        assert index.page(keys_only=True).records == [1, 2, 3]
        with pytest.raises(RequestRefusedError, match='client "lister" may not read key'):
            index.page(2)
    rig.rights("revoke", "lister")
    notes_of("operator").drop()


def test_a_client_lists_the_tables_that_it_may_read(rig):
    kind = make_dataclass("Note", [("id", int)])
    views = ("a/listed/", "b/listed/", "shared/listed/")
    tables = [rig.db("operator").view(view).table("listed", kind, key="id") for view in views]
    for table in tables:
        table.put(kind(1))
    try:
        found = json.loads(run("table", "list", "-o", "json", "--pd", rig.url("a")).out)
        assert [each["view"] for each in found if each["table"] == "listed"] == ["a/listed/", "shared/listed/"]
        assert "give --view a/listed/" in run("table", "scan", "listed", "--view", "a/", "--pd", rig.url("a")).err
        assert "give --view a/listed/" in run("table", "scan", "listed", "--pd", rig.url("a")).err
        assert "may not read" in run("table", "list", "--view", "b/", "--pd", rig.url("a")).err
    finally:
        for table in tables:
            table.drop()
