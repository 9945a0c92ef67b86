"""Reports the conflicts and waits that no store has seen, such as those between transactions of one client.

See docs/design/deploy.md#traces.
"""

from collections.abc import Callable

from flaredb.client.core.errors import ConflictError
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Background, Plan, Wait
from flaredb.client.core.txn.state.transaction import TxnState
from flaredb.model.contention import OTHER_KEYS, KeyContention, TopKeys, ranked
from flaredb.txn.commands import KvGet

REPORT_MS = 1_000
"""A client sends at most one report in this time, and gives it up after as long."""

_BEFORE_ALL_VERSIONS = 1
"""TiKV takes a report for an ordinary get, which finds nothing at this timestamp."""


class ContentionReports:
    """What one driver has yet to report."""

    def __init__(self, core: Core, begin: Callable[[Background], None]) -> None:
        self._core, self._begin = core, begin
        self._keys = TopKeys()

    def note_failure(self, txn: TxnState, error: Exception) -> None:
        """Count an attempt's error once, if it is a conflict. A wrong guess is none."""
        if isinstance(error, ConflictError) and not error._is_counted:
            error._is_counted = True
            is_guess = txn.reads is not None and txn.reads.has_guesses and not error._holder_ts
            if not is_guess:
                self._add(KeyContention(error.key or OTHER_KEYS, conflicts=1))

    def note_wait(self, key: bytes, since_ms: int) -> None:
        """Count a wait for another transaction of this client, which ends now."""
        self._add(KeyContention(key, lock_waits=1, waited_ms=self._core.now_ms() - since_ms))

    def flush(self) -> None:
        """Send the report now. Viewers add up all stores, so it goes to one: that of the most contended key."""
        counts, self._keys = tuple(self._keys.counts.values()), TopKeys()
        if counts:
            key = next((each.key for each in ranked(counts)), b"\x00")
            report = KvGet(key, _BEFORE_ALL_VERSIONS, asks_version=True, contention=counts)
            self._begin(Background(self._core.call_with_retry(key, lambda _: report, self._core.now_ms() + REPORT_MS)))

    def _add(self, more: KeyContention) -> None:
        is_first = not self._keys.counts
        self._keys.add(more)
        if is_first:
            self._begin(Background(self._flush_later(), is_finished=False))

    def _flush_later(self) -> Plan[None]:
        yield Wait(REPORT_MS)
        self.flush()
