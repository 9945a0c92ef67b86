"""Rights by prefix at a member of PD: the safe point, barriers, and pages about the whole cluster.

See docs/design/deploy.md#rights.
"""

from urllib.parse import quote

from flaredb.engine.base import CF_DEFAULT
from flaredb.model.grants import RIGHTS, Access, Rights
from flaredb.pd.cluster.gc import GC_WORKER
from flaredb.pd.cluster.rule_sets import UNSURE
from flaredb.pd.cluster.state import CONFLICTING_RULE_SETS_KEY, RULE_SETS_KEY, RULE_SETS_UNSURE_KEY
from flaredb.security.rights import Caller
from flaredb.server.grpc.call import Status
from flaredb.server.grpc.coroutines import CallFailed
from flaredb.server.grpc.stream import Stream
from flaredb.server.pd.loop import PdLoop
from flaredb.server.rights.table import RightsTable
from flaredb.wire.records import load_record
from flaredb.wire.rule_sets import NO_RULE_SET, ConflictingRuleSet, RuleSets

FOR_CLIENT = "flaredb-for-client"
"""Header in which a member names the client whose call it passes on: its host, a space, and its name in hex."""


def passed_on_for(stream: Stream) -> tuple[tuple[str, str], ...]:
    """The header for a call that is passed on to the leader."""
    caller = stream.connection.caller
    return ((FOR_CLIENT, f"{caller.host} {caller.name.encode().hex()}"),) if caller.is_client else ()


def caller_of(stream: Stream) -> Caller:
    caller = stream.connection.caller
    named = None if caller.is_client else dict(stream.head.metadata).get(FOR_CLIENT)
    if named is None:
        return caller
    host, _, name = named.rpartition(" ")
    return Caller(bytes.fromhex(name).decode(), host, is_client=True)


class PdRights:
    """Goes by this member's replica of PD's rows, so that followers know the rights too."""

    def __init__(self, loop: PdLoop) -> None:
        self._loop = loop
        self._table = RightsTable()
        self._rows: tuple[bytes | None, bytes | None] = (None, None)

    @property
    def rights(self) -> Rights:
        """The rights in force."""
        return self._current().rights

    def access_of(self, caller: Caller) -> Access | None:
        """What a caller may do; None: everything."""
        return self._current().access_of(caller)

    def refusal_of_page(self, caller: Caller, path: str) -> str:
        """Why a caller may not read an HTTP page about the whole cluster; "" if it may."""
        return UNSURE if caller.is_client and self.is_unsure() else self._current().refusal_of_page(caller, path)

    def check_collector(self, stream: Stream) -> None:
        """Errors: CallFailed unless the caller may move the safe point."""
        if self.own_barriers(stream):
            self._refuse(stream, "move the safe point of garbage collection")

    def own_barriers(self, stream: Stream) -> bytes:
        """What the stored names of the caller's barriers begin with; b"" if it may use all. Errors: CallFailed."""
        caller = caller_of(stream)
        if not caller.is_client:
            return b""
        if self.is_unsure():
            raise CallFailed(Status.UNAVAILABLE, UNSURE)
        access = self._current().access_of(caller)
        return b"" if access is None or access.may_collect else f"@{quote(access.name, safe='')}:".encode()

    def barrier_name(self, stream: Stream, name: bytes) -> bytes:
        """The name under which PD keeps a barrier of the caller. Errors: CallFailed."""
        if name == GC_WORKER:
            self.check_collector(stream)
        prefix = self.own_barriers(stream)
        if prefix and (access := self._table.access_of(caller_of(stream))) is not None and not access.readable.all:
            self._refuse(stream, "have barriers")
        return name and prefix + name

    def _refuse(self, stream: Stream, what: str) -> None:
        caller = caller_of(stream)
        access = self._table.access_of(caller)
        assert access is not None
        raise CallFailed(Status.PERMISSION_DENIED, str(self._table.note(caller, access.denied(what))))

    def is_unsure(self) -> bool:
        """True while a rebuilt PD has not heard the stores."""
        row = self._loop.member.store.engine.get(CF_DEFAULT, RULE_SETS_UNSURE_KEY)
        return row is not None and load_record(row, bool)

    def _current(self) -> RightsTable:
        engine = self._loop.member.store.engine
        own, others = rows = engine.get(CF_DEFAULT, RULE_SETS_KEY), engine.get(CF_DEFAULT, CONFLICTING_RULE_SETS_KEY)
        if own is not None and rows != self._rows:
            conflicting = load_record(others, list[ConflictingRuleSet]) if others else []
            data = load_record(own, RuleSets).get(RIGHTS, NO_RULE_SET).data
            self._table.take(data, *(each.rule_set.data for each in conflicting if each.name == RIGHTS))
            self._rows = rows
        return self._table
