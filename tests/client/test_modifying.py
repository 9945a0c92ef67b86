"""Changes of one value on servers that do not know them: TiKV's."""

from typing import Any

import pytest

from flaredb.client.core.operations import Operations
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskStore
from flaredb.errors import KeyTooLargeError, RequestRefusedError, UndeterminedError
from flaredb.model.commands import MODIFY, SWAP_EXPIRING, Write
from flaredb.model.outcomes import Rejected, ResponseLost
from flaredb.testing import MemoryClient
from flaredb.testing.memory import MemoryStore
from tests.client.driving import Script, region, route


class TikvStore(MemoryStore):
    """Refuses plugins; another client increments the key before each of the first swaps."""

    def __init__(self, rivals: int = 0) -> None:
        super().__init__()
        self.rivals = rivals
        self.refused = 0

    def _outcome(self, core: Core, step: Any) -> Any:
        operation = step.command.operations[0] if isinstance(step, AskStore) and isinstance(step.command, Write) else ()
        if operation and operation[0] == MODIFY:
            self.refused += 1
            return Rejected("Coprocessor plugin is disabled!")
        if operation and operation[0] == SWAP_EXPIRING and self.rivals:
            self.rivals -= 1
            self._raw.answer(Write([(MODIFY, 0, operation[2], 0, b"1", 0)], 1))
        return super()._outcome(core, step)


def test_the_client_swaps_until_nobody_comes_between() -> None:
    store = TikvStore(rivals=3)
    with MemoryClient(store) as db:
        assert db.increment(b"n") == 4
        assert db.increment(b"n", 10) == 14
        assert store.refused == 1, "the client asks a cluster once"
        assert [db.append(b"n", b"0"), db.get_and_set(b"n", b"x")] == [3, b"140"]
        db.delete(b"n")
        assert [db.put_if_absent(b"n", b"y"), db.put_if_absent(b"n", b"z")] == [True, False]
        assert [db.expire(b"n", 100), db.expire(b"none", 100), db.ttl(b"n") is not None] == [True, False, True]
        with pytest.raises(RequestRefusedError, match="not an integer"):
            db.increment(b"n")


def test_an_expiry_is_not_set_again_if_the_answer_is_lost() -> None:
    """The first request may come late, after another client has let the value stay."""
    script = Script(route(region(7)))
    script.start(Operations(script.core).set_ttl(b"k", 5, None))
    with pytest.raises(UndeterminedError):
        script.say(ResponseLost("broken"))


def test_limits_are_checked_before_a_server_is_asked() -> None:
    with MemoryClient() as db, pytest.raises(KeyTooLargeError):
        db.increment(b"k" * 9_000)
