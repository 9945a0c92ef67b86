"""Defaults that depend on the machine and on other settings. What a person has set always wins.

See docs/design/load.md#memory.
"""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from flaredb.engine.ballast import file_system
from flaredb.model.limits import GIB, KIB, MIB
from flaredb.server.descriptors import highest_descriptor_limit
from flaredb.server.settings.memory import default_budget_bytes
from flaredb.server.settings.profiles import profile_tables
from flaredb.server.settings.settings import StoreSettings, load_store_settings
from flaredb.server.settings.toml_file import merge, read_toml

_PROCESS_BYTES = 128 * MIB
"""The interpreter, its modules and threads, buffers of files and sockets, and the records of some thousand regions."""

_MEMTABLES_BYTES_MAX = 640 * MIB
"""Larger ones gain little, and a start after a crash has to rebuild them."""

_BYTES_PER_OPEN_FILE = 256 * KIB
"""An open table file takes a few kilobytes. A read from a closed one has to open it, and load its index and filter."""

_SPLIT_SIZE_BYTES_MIN = 32 * MIB
_SPLIT_SIZE_BYTES_MAX = 2 * GIB
_PIECES_PER_DISK = 32
"""The largest region is one and a half pieces, and its snapshot needs twice that room: a tenth of the disk."""

_ANSWER_BYTES_MAX = 256 * MIB
"""Official clients ask for all rows of a region at once if the program sets no limit."""


def load_fitted_settings(path: Path | None, flags: Mapping[str, Any]) -> StoreSettings:
    """As ``load_store_settings``, for a store that is to run on this machine.

    The shares of the budget add up to at most 1 with the log caches' 1/24. Two count several times: while the disk is
    slow, twice as many memtables may wait for their flush, and a waiting write is both a request and a log entry.
    """
    settings = load_store_settings(path, flags)
    given = merge(merge(profile_tables(settings.profile), read_toml(path) if path is not None else {}), flags)
    budget_bytes = settings.memory_usage_limit_bytes or default_budget_bytes()

    def share(one_in: int) -> int:
        return (budget_bytes - _PROCESS_BYTES) // one_in // MIB * MIB

    rocks, raftstore = settings.rocksdb, settings.raftstore
    fitted: dict[str, Any] = {
        "memory-usage-limit": budget_bytes,
        "rocksdb": {
            "block-cache-size": rocks.block_cache_size_bytes or share(3),
            "write-buffer-size": rocks.write_buffer_size_bytes or min(share(8), _MEMTABLES_BYTES_MAX),
        },
    }
    if "max-open-files" not in given.get("rocksdb", {}):
        files = min(budget_bytes // _BYTES_PER_OPEN_FILE, highest_descriptor_limit() // 4)
        fitted["rocksdb"]["max-open-files"] = max(files, rocks.max_open_files)
    if "max-answers-size" not in given.get("server", {}):
        fitted["server"] = {"max-answers-size": min(share(8), settings.server.max_answers_size_bytes)}
        if "max-answer-size" not in given.get("server", {}):
            answer_bytes = min(share(16), _ANSWER_BYTES_MAX)
            fitted["server"]["max-answer-size"] = max(answer_bytes, settings.server.max_answer_size_bytes)
    if "max-waiting-writes-size" not in given.get("raftstore", {}):
        waiting_bytes = max(share(16), raftstore.region_max_waiting_writes_size_bytes)
        fitted["raftstore"] = {"max-waiting-writes-size": min(waiting_bytes, raftstore.max_waiting_writes_size_bytes)}
    fitted["coprocessor"] = _region_sizes(settings, given.get("coprocessor", {}))
    return load_store_settings(path, merge(flags, fitted))


def _region_sizes(settings: StoreSettings, given: Mapping[str, Any]) -> dict[str, int]:
    """Sizes of regions that the store's disk can take in, as far as they are not set (docs/design/regions.md#sizes)."""
    if "region-split-size" in given or settings.coprocessor.region_max_size_bytes:
        return {}
    directory = Path(settings.storage.data_dir).absolute()
    capacity_bytes = file_system(next(filter(os.path.exists, (directory, *directory.parents)))).capacity
    fitting_bytes = capacity_bytes // _PIECES_PER_DISK // MIB * MIB if capacity_bytes else _SPLIT_SIZE_BYTES_MAX
    most_bytes = min(max(fitting_bytes, _SPLIT_SIZE_BYTES_MIN), _SPLIT_SIZE_BYTES_MAX)
    sizes = {"region-split-size": min(settings.coprocessor.region_split_size_bytes, most_bytes)}
    if not given.keys() & {"region-max-size", "region-split-keys", "region-max-keys"}:
        sizes["region-split-size-limit"] = settings.coprocessor.region_split_size_limit_bytes or most_bytes
    return sizes
