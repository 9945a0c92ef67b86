"""Changes of one value are decided in the order of the log, alike on every replica."""

from typing import Any

from flaredb.model.commands import MODIFY, PUT, GetTtl, Write
from flaredb.model.modify import VALUE_SIZE_BYTES_MAX, Action, Modified, modify
from tests.store.harness import TICK_MS, Cluster, region

WHOLE = region(1)


def change(action: Action, key: bytes, operand: bytes = b"", ttl_ms: int = 0) -> Write:
    return Write([(MODIFY, 0, key, action, operand, ttl_ms)], len(key) + len(operand))


def answers(cluster: Cluster, *commands: Write) -> list[Any]:
    """Hand all commands to the leader in one step; their answers in order."""
    leader = cluster.await_leader(1)
    tokens = [cluster.send(leader, WHOLE, command) for command in commands]
    cluster.run_until(lambda: all(token in leader.answers for token in tokens))
    return [leader.answers[token] for token in tokens]


def test_changes_in_one_entry_see_each_other() -> None:
    cluster = Cluster([WHOLE])
    found = answers(
        cluster,
        *(change(Action.INCREMENT, b"n", b"%d" % number) for number in (1, 2, 3)),
        Write([(PUT, 0, b"n", b"x")], 2),
        change(Action.INCREMENT, b"n", b"1"),
        change(Action.REMOVE, b"n"),
        change(Action.CREATE, b"n", b"new"),
        change(Action.CREATE, b"n", b"newer"),
        change(Action.APPEND, b"n", b"!"),
    )
    assert [answer.answer if answer else None for answer in found] == [
        *(b"1", b"3", b"6", None, None, b"x", None, b"new", b"4"),
    ]
    assert "not an integer" in found[4].error
    cluster.run_for(500)
    assert cluster.rows(1) == cluster.rows(2) == cluster.rows(3) == [(b"n", b"new!")]


def test_a_new_value_has_the_ttl_and_a_changed_one_keeps_its_own() -> None:
    cluster = Cluster([WHOLE])

    def left_ms() -> int:
        return cluster.call(cluster.await_leader(1), WHOLE, GetTtl(b"n")).left_ms

    answers(cluster, change(Action.INCREMENT, b"n", b"5", 2_000), change(Action.INCREMENT, b"n", b"1", 90_000))
    assert 0 < left_ms() <= 2_000
    for _ in range(2_000 // TICK_MS):
        cluster.round(TICK_MS)
    assert answers(cluster, change(Action.EXPIRE, b"n", ttl_ms=1)) == [Modified(None, None)]
    assert answers(cluster, change(Action.INCREMENT, b"n", b"1"))[0].answer == b"1", "it began again"
    assert left_ms() == 0
    assert answers(cluster, change(Action.EXPIRE, b"n", ttl_ms=9_000))[0].answer == b""
    assert 0 < left_ms() <= 9_000
    answers(cluster, change(Action.REPLACE, b"n", b"1"))
    assert left_ms() == 0


def test_a_value_has_a_largest_size() -> None:
    full = bytes(VALUE_SIZE_BYTES_MAX)
    assert modify(Action.APPEND, full, b"x").error.startswith("the value would have 8388609 bytes")
    assert modify(Action.APPEND, full, b"").answer == b"8388608"
