"""The store's state lies below its operations (docs/design/cores.md#owners).

A module of store/ is an operation unless it is listed here, so the state cannot use a new one unnoticed.
"""

import ast

from tests.tidy.sources import PACKAGE, of_rooms, parsed

STATE = {
    "": "config costs footprints messages parked rows scan_queue settings",
    "expiry": "rows timekeeping",
    "health": "findings links readiness space speed stuck",
    "hibernation": "hibernated idleness schedule store_liveness",
    "index": "change_index copies",
    "placement": "cuts heartbeat load pulses reports routes samples",
    "ranges": "cutters expected split_check split_keys",
    "reads": "clock_watch queue engine_view skipping slices sparse_ranges value_cursor",
    "replicas": "bootstrap byte_sample notices peer region_map region_views stats table",
    "replication": "contacts dropped early_messages outbox proposals raft_storage roles syncs",
    "snapshots": "head_start install outgoing rows",
    "txn": (
        "contention expiring heartbeats latches pd_time pushes read_times region_txns single_gets range_records "
        "lock_queues safe_point value_budget wait_graph"
    ),
    "watches": "feeds followed gaps history position_map queue range_index turns",
    "writes": "delays first_uses flow long_write queue windows written_keys",
}
"""By folder: the modules that StoreState is built from."""

STORE = PACKAGE / "store"
LISTED = {STORE / folder / f"{name}.py" for folder, names in STATE.items() for name in names.split()}


def _imported(file):
    """The modules of store/ that a file imports, also within functions and for type checkers."""
    names = []
    for node in ast.walk(parsed(file)):
        if isinstance(node, ast.Import):
            names += [each.name for each in node.names]
        elif isinstance(node, ast.ImportFrom):
            assert not node.level, f"{file} has a relative import"
            names += [node.module, *(f"{node.module}.{each.name}" for each in node.names)]
    paths = {PACKAGE.parent / f"{name.replace('.', '/')}.py" for name in names}
    return {path for path in paths if STORE in path.parents and path.exists()}


def test_the_state_imports_no_operation():
    below = [STORE / "state.py", *LISTED, *(file for file in of_rooms("store") if file.name == "__init__.py")]
    imports = {(file, other) for file in below for other in _imported(file)}
    upwards = [f"{file} imports {other}" for file, other in sorted(imports) if other not in LISTED]
    assert not upwards, "\n".join(["pass in what the module needs, or list a new part of the state:", *upwards])
    assert not LISTED - {other for _, other in imports}, "no part of the state any more"
