"""The history of all clients' operations, and the check that it is linearizable.

An operation is recorded before its request is sent, because it may be carried out even if no answer comes back. A write
that was refused must not have an effect, so a read of its value is a violation.
"""

from dataclasses import dataclass
from enum import Enum

from flaredb.sim.checks.linearizability import Kind, Operation, SearchTooLarge, Value, check_key
from flaredb.sim.world import Violation, World


class Outcome(Enum):
    """Outcome of an operation, as far as its client knows."""

    OPEN = "open"
    DONE = "done"
    REFUSED = "refused"
    """The operation had no effect."""

    UNKNOWN = "unknown"


@dataclass(slots=True)
class Record:
    """One operation on one key."""

    client: str
    kind: Kind
    key: bytes
    value: Value
    expected: Value
    invoked: int
    returned: int = 0
    outcome: Outcome = Outcome.OPEN
    found: Value = None
    """The value that a read returned, or that a failed swap found."""

    failed_swap: bool = False
    invoked_us: int = 0
    is_excused: bool = False
    """A read that is not checked, because a leader could not know yet that clock rates differ too much (drift.py)."""


@dataclass(slots=True)
class ScanRecord:
    """One scan within a region: all its rows of [start, end) must have been there at one moment."""

    client: str
    start: bytes
    end: bytes
    rows: list[tuple[bytes, bytes]]
    invoked: int
    returned: int


class History:
    """All operations of a run."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.records: list[Record] = []
        self.scans: list[ScanRecord] = []

    def begin(self, client: str, kind: Kind, key: bytes, value: Value = None, expected: Value = None) -> Record:
        """Record an operation that is about to be sent."""
        record = Record(client, kind, key, value, expected, self._world.next_order(), invoked_us=self._world.now_us)
        self.records.append(record)
        return record

    def end(self, record: Record, outcome: Outcome) -> None:
        """Record the outcome of an operation."""
        record.outcome = outcome
        record.returned = self._world.next_order()

    def end_scan(self, client: str, start: bytes, end: bytes, rows: list[tuple[bytes, bytes]], invoked: int) -> None:
        """Record a scan and its rows."""
        self.scans.append(ScanRecord(client, start, end, rows, invoked, self._world.next_order()))

    def count(self, outcome: Outcome) -> int:
        """Number of operations with this outcome."""
        return sum(record.outcome is outcome for record in self.records)

    def check(self) -> None:
        """Raise Violation for the first key that is not linearizable, or scan whose rows were never there together."""
        by_key = self._operations()
        for key in sorted(by_key):
            try:
                wrong = check_key(by_key[key])
            except SearchTooLarge as error:
                raise Violation(f"key {key!r}: not checked, {error}; use fewer clients or more keys") from error
            if wrong is not None:
                raise Violation(f"key {key!r} is not linearizable: {wrong}")
        windows = _windows(by_key)
        for scan in self.scans:
            _check_scan(scan, windows)

    def _operations(self) -> dict[bytes, list[Operation]]:
        by_key: dict[bytes, list[Operation]] = {}
        for record in self.records:
            operation = _operation(record)
            if operation is not None:
                by_key.setdefault(record.key, []).append(operation)
        for scan in self.scans:
            found = dict(scan.rows)
            for key, operations in by_key.items():
                if scan.start <= key < scan.end:
                    operations.append(
                        Operation(Kind.READ, scan.invoked, scan.returned, found.get(key), None, scan.client)
                    )
        return by_key


def _operation(record: Record) -> Operation | None:
    """The operation to check; None if the record tells nothing about the key's value."""
    if record.outcome is Outcome.REFUSED or record.is_excused:
        return None
    if record.outcome is not Outcome.DONE:
        if record.kind is Kind.READ:
            return None
        return Operation(record.kind, record.invoked, None, record.value, record.expected, record.client)
    if record.kind is Kind.READ or record.failed_swap:
        return Operation(Kind.READ, record.invoked, record.returned, record.found, None, record.client)
    return Operation(record.kind, record.invoked, record.returned, record.value, record.expected, record.client)


# ---------------------------------------------------------------- scans

_Windows = dict[tuple[bytes, bytes], tuple[int, int]]


def _windows(by_key: dict[bytes, list[Operation]]) -> _Windows:
    """(key, value) -> first and last moment at which the key can have had this value.

    That is from the start of its write to the end of the first write that began after that write had ended.
    """
    windows: _Windows = {}
    for key, operations in by_key.items():
        writes = [op for op in operations if op.kind is not Kind.READ]
        known = sorted((op.invoked, op.returned) for op in writes if op.returned is not None)
        earliest_end: list[int] = [0] * len(known)
        least = 1 << 62
        for at in range(len(known) - 1, -1, -1):
            least = earliest_end[at] = min(least, known[at][1])
        starts = [invoked for invoked, _ in known]
        for op in writes:
            if op.value is not None and op.returned is not None:
                at = _first_above(starts, op.returned)
                windows[(key, op.value)] = (op.invoked, earliest_end[at] if at < len(known) else 1 << 62)
    return windows


def _first_above(values: list[int], bound: int) -> int:
    low, high = 0, len(values)
    while low < high:
        middle = (low + high) // 2
        if values[middle] > bound:
            high = middle
        else:
            low = middle + 1
    return low


def _check_scan(scan: ScanRecord, windows: _Windows) -> None:
    """Raise Violation unless there is a moment at which all rows can have been there together."""
    first, last = scan.invoked, scan.returned
    first_row = last_row = b""
    for row in scan.rows:
        window = windows.get(row)
        if window is None:
            continue
        if window[0] > first:
            first, first_row = window[0], row[0]
        if window[1] < last:
            last, last_row = window[1], row[0]
    if first > last:
        raise Violation(
            f"{scan.client}: a scan from {scan.invoked} to {scan.returned} saw {last_row!r} as it was before {last} "
            f"and {first_row!r} as it was after {first}: no single moment"
        )
