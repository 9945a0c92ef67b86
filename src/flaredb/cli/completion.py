"""Shell completion of arguments: file names, and ids that PD knows. If PD does not answer soon, nothing is offered."""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

import click
from click.shell_completion import CompletionItem

from flaredb.cli.grammar import Session
from flaredb.model.errors import FlareDBError

if TYPE_CHECKING:
    from flaredb.status.pd_http import Pd

TIMEOUT_S = 1.0
REGIONS_MAX = 100

Complete = Callable[[click.Context, click.Parameter, str], list[CompletionItem]]
"""As click's ``shell_complete`` wants it."""


def files(_context: click.Context, _param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Let the shell complete the name of a file."""
    return [CompletionItem(incomplete, type="file")]


def _known_by_pd(words_of: Callable[[Pd], Iterable[tuple[str, str]]]) -> Complete:
    """Complete from what PD knows; ``words_of`` asks it for pairs of word and description."""

    def complete(context: click.Context, _param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        from flaredb.status.pd_http import Pd

        try:
            found = list(words_of(Pd(context.ensure_object(Session).addresses, TIMEOUT_S)))
        except FlareDBError, KeyError, TypeError, AttributeError:
            return []
        return [CompletionItem(word, help=meaning) for word, meaning in found if word.startswith(incomplete)]

    return complete


def _settings(pd: Pd) -> Iterable[tuple[str, str]]:
    answer = pd.get("/config")
    return ((name, section) for section in ("schedule", "replication") for name in answer.get(section, {}))


stores = _known_by_pd(lambda pd: ((str(store.id), store.address) for store in pd.stores()))
machines = _known_by_pd(lambda pd: ((each["name"], each["state"]) for each in pd.get("/machines")))
regions = _known_by_pd(lambda pd: ((str(region.id), "") for region in pd.regions_between(b"", b"", REGIONS_MAX)))
schedulers = _known_by_pd(lambda pd: ((name, "") for name in pd.get("/schedulers") or []))
settings = _known_by_pd(_settings)
