"""Traces of the client's calls by OpenTelemetry (``pip install opentelemetry-api``):

    from flaredb.integrations.opentelemetry import FlareDBInstrumentor

    FlareDBInstrumentor().instrument()

From then on each call and each transaction of every client, synchronous or asyncio, is a span. The program
``opentelemetry-instrument`` does the same without a change of code.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial, wraps
from importlib import import_module
from inspect import isasyncgenfunction, iscoroutinefunction, isfunction
from typing import Any

from opentelemetry.trace import Tracer, TracerProvider, get_tracer

from flaredb import __version__
from flaredb.client.interface.tracing import (
    SCANS,
    Method,
    Replacement,
    ending_block,
    inner_replacements,
    traced_block,
    traced_call,
    traced_lost_swap,
    traced_scan,
)

_CLASSES = {
    "aio": (
        "Client",
        "Database",
        "Transaction",
        "Snapshot",
        "View",
        "TypedTransaction",
        "TypedSnapshot",
        "Table",
        "IndexWrites",
    ),
    "recipes.aio": ("Counter", "Election", "Job", "Lock", "Queue", "RateLimiter", "Semaphore"),
    "recipes.aio.cache": ("Cached",),
}
"""The public coroutines and scans of these classes are traced, and those of their synchronous twins."""
_TWINS = {
    "aio": "flaredb",
    "recipes.aio": "flaredb.recipes",
    "recipes.aio.cache": "flaredb._sync.recipes.cache",
    "client.views.aio_calls": "flaredb._sync.views.calls",
}

_UNTRACED = ("close", "run")
"""An election runs for as long as its program."""

_originals: dict[tuple[type, str], Method] = {}


class FlareDBInstrumentor:
    """Switches tracing on and off for all clients of this process.

    It replaces methods of the clients, so that calls cost nothing more while it is off.
    """

    def instrument(self, tracer_provider: TracerProvider | None = None, **_: Any) -> None:
        """Trace all calls from now on. Without a provider, the global one is used. Doing it twice changes nothing."""
        if _originals:
            return
        for cls, name, replace in [*_replacements(get_tracer("flaredb", __version__, tracer_provider))]:
            for owner in cls.__mro__:
                if isfunction(method := vars(owner).get(name)) and (owner, name) not in _originals:
                    _originals[owner, name] = method
                    setattr(owner, name, wraps(method)(replace(method)))

    def uninstrument(self, **_: Any) -> None:
        """Trace no further calls."""
        while _originals:
            (owner, name), original = _originals.popitem()
            setattr(owner, name, original)


def _replacements(tracer: Tracer) -> Iterator[Replacement]:
    for module, names in _CLASSES.items():
        for twins in (_twins(module, name) for name in names):
            prefix = f"{twins[0].__name__}." if module.startswith("recipes") else ""
            for name in dir(twins[0]):
                method = getattr(twins[0], name, None)
                if name in _UNTRACED or (name.startswith("_") and name != "__call__"):
                    continue
                if name in SCANS or isasyncgenfunction(method):
                    yield from ((cls, name, partial(traced_scan, tracer, prefix + name)) for cls in twins)
                elif name == "transaction":
                    yield from ((cls, name, partial(traced_block, tracer)) for cls in twins)
                elif iscoroutinefunction(method):
                    yield from ((cls, name, partial(traced_call, tracer, prefix + name)) for cls in twins)
    for cls, name in zip(_twins("aio", "Transaction"), ("__aexit__", "__exit__"), strict=True):
        yield cls, name, ending_block
    for cls in _twins("recipes.aio", "Lock"):
        yield cls, "_acquire", partial(traced_call, tracer, "Lock.acquire")  # as an election calls it
    yield from inner_replacements(tracer)
    yield from ((cls, "note_lost", traced_lost_swap) for cls in _twins("client.views.aio_calls", "_Attempts"))


def _twins(module: str, name: str) -> list[type]:
    return [getattr(import_module(each), name) for each in (f"flaredb.{module}", _TWINS[module])]
