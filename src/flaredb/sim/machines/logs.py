"""The logs of simulated processes go to the trace. An unexpected error in one of them ends the run."""

import logging

from flaredb.engine.base import EngineError
from flaredb.sim.system.threads import running_loop
from flaredb.sim.world import Patch


class _ToTrace(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        loop, error = running_loop(), record.exc_info[1] if record.exc_info else None
        if loop.world.is_traced and loop.is_alive:
            fields = " ".join(f"{name}={value}" for name, value in getattr(record, "fields", {}).items())
            loop.world.explain(loop.process.name, "log", f"{record.getMessage()} {fields}")
        if error is not None and not isinstance(error, EngineError):
            loop.fail(error)


def patches() -> list[Patch]:
    """What turns FlareDB's loggers to the trace."""
    log = logging.getLogger("flaredb")
    return [(log, "handlers", [_ToTrace()])]
