"""Closes the worlds that a test has made."""

import pytest

from flaredb.sim.world import World


@pytest.fixture(autouse=True)
def worlds_are_closed(monkeypatch):
    worlds, init = [], World.__init__
    monkeypatch.setattr(World, "__init__", lambda world, *a, **k: worlds.append(world) or init(world, *a, **k))
    yield
    for world in worlds:
        world.close()
