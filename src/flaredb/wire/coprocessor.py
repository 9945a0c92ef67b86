"""RawCoprocessor: FlareDB's own calls, carried by the call that TiKV provides for plugins.

A request names its plugin. TiKV refuses a name that it does not know, so a client learns that the cluster is not
FlareDB's. The modules document the payloads.

    plugin           module
    flaredb.commits  commit_calls.py
    flaredb.modify   modify_calls.py
    flaredb.watch    watch_calls.py
"""

from collections.abc import Callable
from typing import Any

from flaredb.model.commands import Command
from flaredb.model.errors import InvalidRequest
from flaredb.model.modify import Modified
from flaredb.model.watch import Changes
from flaredb.txn.answers import ScanLockAnswer
from flaredb.txn.commits import Commits
from flaredb.wire.commit_calls import COMMITS_PLUGIN, encode_commits, encode_refused_read, read_commits
from flaredb.wire.modify_calls import MODIFY_PLUGIN, encode_modified, read_modify
from flaredb.wire.requests import Immediate, RequestRules
from flaredb.wire.watch_calls import WATCH_PLUGIN, encode_changes, read_watch

_READERS: dict[str, Callable[[Any, RequestRules], Command | Immediate]] = {
    COMMITS_PLUGIN: read_commits,
    MODIFY_PLUGIN: read_modify,
    WATCH_PLUGIN: read_watch,
}
"""Turn a RawCoprocessorRequest into a command, by the plugin's name."""

_ENCODERS: dict[type, Callable[[Any], bytes]] = {
    Changes: encode_changes,
    Commits: encode_commits,
    Modified: encode_modified,
    ScanLockAnswer: encode_refused_read,
}
"""Turn a result into a RawCoprocessorResponse, by its type."""


def read_coprocessor(request: Any, rules: RequestRules) -> Command | Immediate:
    """The command of a RawCoprocessorRequest. Errors: InvalidRequest."""
    read = _READERS.get(request.copr_name)
    if read is None:
        known = ", ".join(sorted(_READERS))
        raise InvalidRequest(f"there is no coprocessor plugin {request.copr_name!r}; this store has {known}")
    return read(request, rules)


def encode_coprocessor(result: Any) -> bytes:
    """RawCoprocessorResponse."""
    return _ENCODERS[type(result)](result)
