"""What all scenarios have in common."""

from flaredb.sim.world import World


class Scenario:
    """Has a world and a cluster of its own, which end with its run."""

    _world: World

    def run(self) -> None:
        """Errors: Violation."""
        with self._world:
            self._run()

    def trace_hash(self) -> str:
        """The hash of its trace so far."""
        return self._world.trace_hash()

    def _run(self) -> None:
        raise NotImplementedError
