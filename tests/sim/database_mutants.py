"""Known bugs of serializable transactions, inserted as mutants.py does it."""

from dataclasses import replace

from flaredb.client.core.txn import commit, validation
from flaredb.client.core.txn.read_set import ReadRange, ReadSet
from flaredb.sim.options import Workload
from flaredb.txn import reads

from .mutants import Mutant
from .shapes import with_faults


def DATABASE(options):
    load = Workload(writers=1, once=0, pinned=0, think_ms=20, serializable=8)
    return replace(with_faults()(options), workload=load)


def _validated_before_the_locks():
    true = validation.validate
    return [(commit, "validate", lambda core, txn, locked, _, due: true(core, txn, locked, txn.start_ts + 1, due))]


def _locks_passed_over():
    true = reads._through_lock

    def through_lock(command, *more):
        return None if command.resolved_locks else true(command, *more)

    return [(reads, "_through_lock", through_lock)]


def _ends_of_scans_forgotten():
    true = ReadSet.note_page

    def note_page(self, scan: ReadRange, rows, is_last):
        if rows:
            true(self, scan, rows, False)

    return [(ReadSet, "note_page", note_page)]


DATABASE_MUTANTS = tuple(
    Mutant(name, patches, 6, "not serializable", DATABASE, seconds=8)
    for name, patches in {
        "write skew": lambda: [(commit, "needs_validation", lambda *_: False)],
        "a phantom behind the last row of a scan": _ends_of_scans_forgotten,
        "reads validated below the commit timestamp": _validated_before_the_locks,
        "a validation that passes over locks": _locks_passed_over,
    }.items()
)
