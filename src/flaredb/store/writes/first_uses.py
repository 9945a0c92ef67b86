"""Tells the process before a store first writes something that an older release would misread (ADR 56, ADR 68)."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from flaredb.model.commands import PUT, TXN_CFS, TXN_HISTORY, TXN_LOCK, Operation
from flaredb.model.features import Feature
from flaredb.raft import Entry, EntryType
from flaredb.txn.rows import PUT_EXPIRING, is_expiring_row, records_of
from flaredb.txn.span_changes import FRAGMENT
from flaredb.wire.long_writes import begins_with_spans
from flaredb.wire.snapshots import FRAGMENT_ROWS, SPANS_ROWS

_EXPIRING = bytes([PUT_EXPIRING])
"""A version begins with its kind, and none below this one expires."""


class FirstUses:
    """What is written is looked at only while somebody waits for the first use of a feature."""

    __slots__ = ("_announce", "_awaited_spans", "_awaits_expiry")

    def __init__(self) -> None:
        self.announce_to(lambda _feature: None, frozenset())

    def announce_to(self, listener: Callable[[Feature], None], features: frozenset[Feature]) -> None:
        """Call ``listener`` once for each feature, before its first use is staged. It may raise EngineError."""
        self._announce = listener
        self._awaits_expiry = Feature.EXPIRING_VERSIONS in features
        self._awaited_spans = features & {Feature.RANGE_LOCKS, Feature.FRAGMENTS}

    def check_entries(self, entries: Iterable[Entry]) -> None:
        """Take entries that are about to be appended to a log: an older store could not even decode one with spans."""
        if self._awaited_spans:
            for entry in entries:
                if begins_with_spans(entry.data) and entry.entry_type is EntryType.EntryNormal:
                    self._note_spans(begins_with_spans(entry.data, FRAGMENT))

    def check_operations(self, operations: Iterable[Operation]) -> None:
        """Take the operations of a log entry that is about to be applied."""
        if self._awaits_expiry:
            for operation in operations:
                cf = operation[1]
                if cf in TXN_CFS and operation[0] == PUT and (cf == TXN_LOCK or operation[3] >= _EXPIRING):
                    self._check_row(cf, operation[2], operation[3])

    def check_rows(self, cf: int, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Take a chunk of a snapshot that is being installed."""
        if cf in (SPANS_ROWS, FRAGMENT_ROWS):
            self._note_spans(cf == FRAGMENT_ROWS)
        elif self._awaits_expiry and cf in TXN_CFS:
            for key, value in records_of(rows) if cf == TXN_HISTORY else rows:
                if value >= _EXPIRING or cf == TXN_LOCK:
                    self._check_row(cf, key, value)

    def _check_row(self, cf: int, key: bytes, value: bytes) -> None:
        if self._awaits_expiry and is_expiring_row(cf, key, value):
            self._announce(Feature.EXPIRING_VERSIONS)
            self._awaits_expiry = False

    def _note_spans(self, are_fragmented: bool) -> None:
        for feature in (Feature.RANGE_LOCKS, Feature.FRAGMENTS)[: 1 + are_fragmented]:
            if feature in self._awaited_spans:
                self._announce(feature)
                self._awaited_spans -= {feature}
