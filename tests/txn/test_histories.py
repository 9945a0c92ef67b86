"""Random histories of clients that crash and repeat messages, compared with a naive model."""

from collections.abc import Iterable
from pathlib import Path

import pytest

from flaredb.engine.rocks import RocksEngine, open_rocks
from flaredb.model.commands import DATA_CFS, PUT, Operation
from tests.marks import nightly_after
from tests.txn.clients import World
from tests.txn.harness import Rows


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(10, range(30)))
def test_clients_see_committed_transactions_in_order(seed: int) -> None:
    """Every read and every outcome agrees with the replay of the committed transactions."""
    World(seed).run(1000)


class EngineRows(Rows):
    """Rows in a real engine."""

    def __init__(self, engine: RocksEngine) -> None:
        super().__init__()
        self._engine = engine
        self.get = engine.get  # type: ignore[method-assign]
        self.multi_get = engine.multi_get  # type: ignore[method-assign]
        self.scan = engine.scan  # type: ignore[method-assign,assignment]

    def apply(self, operations: Iterable[Operation]) -> None:
        batch = self._engine.batch()
        for operation in operations:
            if operation[0] == PUT:
                batch.put(DATA_CFS[operation[1]], operation[2], operation[3])
            else:
                batch.delete(DATA_CFS[operation[1]], operation[2])
        self._engine.write(batch)


@pytest.mark.thorough
def test_the_same_on_a_real_engine(tmp_path: Path) -> None:
    """An engine is a View as good as a dict."""
    engine = open_rocks(tmp_path / "data")
    try:
        World(1000, EngineRows(engine)).run(1000)
    finally:
        engine.close()
