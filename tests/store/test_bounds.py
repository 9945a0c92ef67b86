"""What reads may cost a store: memory for answers, time of a step, deleted rows in the way."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from flaredb.engine.base import TooManyDeleted
from flaredb.engine.rocks import open_rocks
from flaredb.model.commands import DELETE, PUT, BatchGet, BatchScan, Checksum, Command, Get, Scan, Write
from flaredb.model.errors import AnswerTooLarge, ServerIsBusy
from flaredb.model.limits import KIB, MIB
from flaredb.store.messages import RequestsReceived
from flaredb.store.reads.executor import STEP_BYTES, ReadExecutor
from flaredb.store.state import Clients
from tests.store import harness
from tests.store.harness import CONFIG, Cluster, Node, region

ALL = region(1)
ROW_BYTES = 100 * KIB
ROWS = 64


def loaded(**config: Any) -> Cluster:
    """A cluster with ROWS rows of ROW_BYTES."""
    cluster = Cluster([ALL], config=CONFIG.changed(**config))
    for number in range(ROWS):
        cluster.put(ALL, b"%03d" % number, bytes([number]) * ROW_BYTES)
    return cluster


KEYS = [b"%03d" % number for number in range(ROWS)]
LONG_READS: dict[str, Command] = {
    "batch get": BatchGet(0, KEYS),
    "scan": Scan(0, b"", b"", 10_000),
    "reverse scan": Scan(0, b"", b"", 10_000, reverse=True),
    "scan of keys": Scan(0, b"", b"", 10_000, keys_only=True),
    "batch scan": BatchScan([Scan(0, key, b"", 1) for key in KEYS]),
    "keys that do not exist": BatchGet(0, [b"x%05d" % number for number in range(10_000)]),
    "scans that find nothing": BatchScan([Scan(0, b"x", b"", 1)] * 2_000),
    "checksum": Checksum([(b"", b"")]),
    "checksums of nothing": Checksum([(b"x", b"y")] * 2_000),
}


@pytest.mark.thorough
@pytest.mark.parametrize("name", LONG_READS)
def test_a_long_read_takes_many_steps_and_others_are_answered_between_them(name: str) -> None:
    cluster = loaded()
    leader = cluster.await_leader(1)
    token = cluster.send(leader, ALL, LONG_READS[name])
    others = 0
    while token not in leader.answers:
        assert cluster.get(ALL, b"x") is None
        others += 1
    assert others >= 3
    assert not isinstance(leader.answers[token], Exception)


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["batch get", "scan", "batch scan"])
def test_an_answer_beyond_its_limit_is_refused_with_the_setting(name: str) -> None:
    cluster = loaded(answer_bytes_max=MIB)
    refused = cluster.call(cluster.await_leader(1), ALL, LONG_READS[name])
    assert isinstance(refused, AnswerTooLarge)
    assert "server.max-answer-size" in str(refused)
    assert len(cluster.scan(ALL, limit=8)) == 8
    assert cluster.leader_of(1).store._executor.held_bytes == 0


def test_many_gets_of_large_values_are_spread_over_steps() -> None:
    cluster = loaded()
    leader = cluster.await_leader(1)
    requests = [cluster.request(leader, ALL, Get(0, key)) for key in KEYS]
    leader.inbox.append(RequestsReceived(requests))
    answered = [len(leader.answers)]
    while len(leader.answers) < answered[0] + ROWS:
        cluster.round()
        answered.append(len(leader.answers))
    in_a_step = [after - before for before, after in pairwise(answered)]
    assert max(in_a_step) * ROW_BYTES <= 2 * STEP_BYTES
    assert {len(leader.answers[request.token]) for request in requests} == {ROW_BYTES}


def test_a_long_read_goes_on_however_many_gets_there_are() -> None:
    cluster = loaded()
    leader = cluster.await_leader(1)
    token = cluster.send(leader, ALL, Scan(0, b"", b"", 10_000))
    for _ in range(100):
        gets = [cluster.request(leader, ALL, Get(0, key)) for key in KEYS[:20]]
        leader.inbox.append(RequestsReceived(gets))
        cluster.round(advance_ms=1)
    assert len(leader.answers[token]) == ROWS


def test_answers_and_syncs_leave_before_a_long_read_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = loaded()
    leader = cluster.await_leader(1)
    slices: list[object] = []
    go_on = ReadExecutor._go_on
    monkeypatch.setattr(ReadExecutor, "_go_on", lambda *job: slices.append(job) or go_on(*job))
    token = cluster.send(leader, ALL, Scan(0, b"", b"", 10_000))
    in_steps_with_answers = []
    while token not in leader.answers:
        before = len(slices)
        asked = cluster.send(leader, ALL, Get(0, b"001"))
        cluster.round(advance_ms=1)
        assert asked in leader.answers
        in_steps_with_answers.append(len(slices) - before)
        assert len(in_steps_with_answers) < 100
    assert set(in_steps_with_answers[2:-1]) == {0, 1}, "each second step runs one slice, the others none"
    assert in_steps_with_answers[-1] == 0, "the answer leaves in a step of its own, because it is long, too"


@pytest.mark.thorough
def test_reads_wait_while_clients_leave_answers_unread_and_are_refused_in_the_end() -> None:
    cluster = loaded()
    leader = cluster.await_leader(1)
    room = leader.store.clients = Clients()
    room.unsent_bytes = CONFIG.answers_bytes_max
    tokens = [cluster.send(leader, ALL, command) for command in (Get(0, b"001"), Scan(0, b"", b"", 10))]
    cluster.run_for(CONFIG.read_timeout_ms // 2)
    assert not set(tokens) & set(leader.answers)
    assert not leader.store.has_work(), "it looks for room from time to time, and does not spin"
    assert leader.store.next_deadline_ms() - cluster.now_ms <= 20
    room.unsent_bytes = 0
    cluster.run_for(50)
    assert len(leader.answers[tokens[0]]) == ROW_BYTES
    assert len(leader.answers[tokens[1]]) == 10
    room.unsent_bytes = CONFIG.answers_bytes_max
    late = cluster.call(leader, ALL, Get(0, b"001"))
    assert isinstance(late, ServerIsBusy)
    assert "server.max-answers-size" in str(late)


@pytest.mark.thorough
def test_a_client_that_leaves_its_answers_unread_waits_alone() -> None:
    cluster = loaded()
    leader = cluster.await_leader(1)
    slow = Clients(CONFIG.client_answers_bytes_max)
    held = [cluster.send(leader, ALL, command, client=slow) for command in (Get(0, b"001"), Scan(0, b"", b"", 10))]
    for _ in range(20):
        assert len(cluster.call(leader, ALL, Get(0, b"002"), client=Clients())) == ROW_BYTES
    assert not set(held) & set(leader.answers)
    assert not leader.store.has_work()
    slow.unsent_bytes = 0
    cluster.run_until(lambda: set(held) <= set(leader.answers), limit_ms=100)
    slow.unsent_bytes = CONFIG.client_answers_bytes_max
    assert isinstance(cluster.call(leader, ALL, Get(0, b"001"), client=slow), ServerIsBusy)


@pytest.mark.thorough
def test_many_scans_of_a_client_that_reads_nothing_hold_little_memory() -> None:
    """Their answers do not count as taken; what the store holds for it is a few answers, and others feel nothing."""
    answer_bytes = ROWS * ROW_BYTES
    cluster = loaded(client_answers_bytes_max=answer_bytes // 2, answers_bytes_max=100 * MIB)
    leader = cluster.await_leader(1)
    stuck, all_clients = Clients(), Clients()
    leader.store.clients = all_clients
    tokens = [cluster.send(leader, ALL, Scan(0, b"", b"", 10_000), client=stuck) for _ in range(40)]
    most = 0
    for _ in range(300):
        cluster.round(advance_ms=1)
        answered = [leader.answers[token] for token in tokens if isinstance(leader.answers.get(token), list)]
        stuck.unsent_bytes = all_clients.unsent_bytes = len(answered) * answer_bytes
        most = max(most, stuck.unsent_bytes + leader.store._executor.held_bytes)
    assert len(answered) == 1
    assert answer_bytes <= most <= 3 * answer_bytes
    assert not leader.store.has_work()
    assert len(cluster.call(leader, ALL, Scan(0, b"", b"", 10_000), client=Clients())) == ROWS


@pytest.mark.thorough
def test_scans_at_once_share_the_memory_for_answers() -> None:
    """When it is used up they go on one after the other: what they hold together stays below it and one answer."""
    answer_bytes = ROWS * ROW_BYTES
    config = {"answer_bytes_max": answer_bytes + 2 * MIB, "answers_bytes_max": answer_bytes + 2 * MIB}
    cluster = loaded(**config)
    leader = cluster.await_leader(1)
    tokens = [cluster.send(leader, ALL, Scan(0, b"", b"", 10_000)) for _ in range(8)]
    held = [0]
    while not set(tokens) <= set(leader.answers):
        cluster.round()
        held.append(leader.store._executor.held_bytes)
    assert answer_bytes < max(held) <= 2 * config["answers_bytes_max"]
    assert all(len(leader.answers[token]) == ROWS for token in tokens)


class Haunted:
    """An engine whose deleted rows stay in the way of scans until they are purged."""

    def __init__(self, real: Any, deleted: Sequence[bytes]) -> None:
        self.real = real
        self.deleted = list(deleted)
        self.passed = 0

    def scan(self, cf: str, start: bytes, end: bytes | None, **options: Any) -> Iterator[tuple[bytes, bytes]]:
        deleted_max = options.get("deleted_max")
        rows = self.real.scan(cf, start, end, **options)
        if cf != "default" or deleted_max is None:
            return rows
        first = next(iter(self.real.scan(cf, start, end, limit=1)), (end or b"\xff",))[0]
        met = sum(start <= key < first for key in self.deleted)
        self.passed += min(met, deleted_max)
        if met > deleted_max:
            raise TooManyDeleted
        return rows

    def purge(self, cf: str, start: bytes, end: bytes | None) -> None:
        self.deleted = [key for key in self.deleted if not (start <= key and (end is None or key < end))]

    def snapshot(self, deleted_max: int | None = None, **_options: Any) -> Any:
        return HauntedSnapshot(self, deleted_max)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.real, name)


class HauntedSnapshot:
    """Its scans meet the same deleted rows."""

    def __init__(self, engine: Haunted, deleted_max: int | None) -> None:
        self.real = engine.real.snapshot()
        self.engine = engine
        self.deleted_max = deleted_max

    def scan(self, cf: str, start: bytes, end: bytes | None, **options: Any) -> Iterator[tuple[bytes, bytes]]:
        self.engine.scan(cf, start, end, deleted_max=self.deleted_max)
        return self.real.scan(cf, start, end, **options)  # type: ignore[no-any-return]

    def __getattr__(self, name: str) -> Any:
        return getattr(self.real, name)


def haunt(node: Node, deleted: Sequence[bytes]) -> Haunted:
    """The node's reads meet these deleted rows from now on."""
    haunted = Haunted(node.engine, deleted)
    node.engine = node.store._executor._engine = haunted  # type: ignore[assignment]
    return haunted


@pytest.fixture
def queue() -> Cluster:
    cluster = Cluster([ALL])
    cluster.put(ALL, b"q/9", b"job")
    cluster.put(ALL, b"z", b"other")
    return cluster


def test_a_scan_waits_until_deleted_rows_are_purged(queue: Cluster) -> None:
    leader = queue.await_leader(1)
    haunted = haunt(leader, [b"q/%06d" % number for number in range(20_000)])
    polls = [queue.send(leader, ALL, Scan(0, b"q/", b"q0", 1)) for _ in range(8)]
    queue.run_until(lambda: set(polls) <= set(leader.answers))
    assert all(leader.answers[token] == [(b"q/9", b"job")] for token in polls)
    assert haunted.deleted == []
    assert haunted.passed < 20_000, "seven of the eight wait with the first, and pass over nothing"
    checksum = Checksum([(b"", b"")])
    haunted.deleted = [b"a%06d" % number for number in range(20_000)]
    assert queue.call(leader, ALL, checksum).total_kvs == 2


@pytest.mark.thorough
def test_a_scan_whose_purge_takes_too_long_is_told_so(queue: Cluster) -> None:
    leader = queue.await_leader(1)
    haunted = haunt(leader, [b"q/%06d" % number for number in range(20_000)])
    haunted.purge = lambda cf, start, end: None  # type: ignore[method-assign]
    refused = queue.call(leader, ALL, Scan(0, b"q/", b"q0", 1))
    assert isinstance(refused, ServerIsBusy)
    assert "purged" in str(refused)


def test_a_split_check_needs_no_purge_of_deleted_rows() -> None:
    cluster = Cluster([ALL], config=CONFIG.changed(region_split_size_bytes=MIB, region_max_size_bytes=MIB))
    leader = cluster.await_leader(1)
    haunted = haunt(leader, [b"!%06d" % number for number in range(20_000)])
    leader.store.engine = haunted  # type: ignore[assignment]
    for number in range(30):
        cluster.put(ALL, b"%03d" % number, bytes(100 * KIB))
    cluster.run_until(lambda: len(cluster.regions_of(leader.id)) > 1)
    assert len(haunted.deleted) == 20_000


@pytest.mark.thorough
def test_deleted_rows_of_the_real_engine_are_purged_for_the_first_who_meets_them(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(harness, "MemoryEngine", lambda: open_rocks(tmp_path))
    whole = region(1, stores=(1,))
    cluster = Cluster([whole], stores=1)
    leader = cluster.await_leader(1)
    jobs = [b"q/%06d" % number for number in range(20_000)]
    cluster.call(leader, whole, Write([(PUT, 0, key, b"job") for key in [*jobs, b"q/9"]], 0))
    cluster.call(leader, whole, Write([(DELETE, 0, key) for key in jobs], 0))
    for _ in range(3):
        assert cluster.scan(whole, b"q/", b"q0", limit=1) == [(b"q/9", b"job")]
    assert [note.event for note in leader.notes].count("purging deleted rows") == 1
    leader.store.close()
    leader.engine.close()
