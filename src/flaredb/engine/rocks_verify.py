"""Verifies the files of a running engine. It opens them anew, because the engine's caches hide damage on disk."""

import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import rocksdict as rd

from flaredb.engine.base import EngineError
from flaredb.engine.rocks_errors import is_lack_of_resources
from flaredb.engine.rocks_log import Ending, encode_records, scan_log
from flaredb.engine.rocks_manifest import only_table
from flaredb.engine.rocks_tables import Table

_IN_MEMORY = "/dev/shm"
"""Takes the few bytes that a check writes if the disk with the temporary files is full."""


def damage_of_table(directory: str, table: Table) -> str:
    """What is wrong with a table file; "" if all its blocks are sound. Errors: EngineError, OSError."""
    try:
        return _damage_of_table(directory, table, None)
    except OSError:
        if not Path(_IN_MEMORY).is_dir():
            raise
        return _damage_of_table(directory, table, _IN_MEMORY)


def _damage_of_table(directory: str, table: Table, scratch: str | None) -> str:
    name = Path(table.name).name
    with tempfile.TemporaryDirectory(dir=scratch) as home:
        Path(home, name).symlink_to(Path(directory, name).absolute())
        Path(home, "MANIFEST-000001").write_bytes(encode_records([only_table(table)]))
        Path(home, "CURRENT").write_text("MANIFEST-000001\n", encoding="ascii")
        try:
            _read_all(home)
        except Exception as error:
            text = (
                str(error).replace(f"{home}/", "").partition("The file MANIFEST")[0].partition(" in file MANIFEST")[0]
            )
            if is_lack_of_resources(text):
                raise EngineError(f"{directory}: cannot check {name}: {text}") from error
            return (text if name in text else f"{name}: {text}").strip()
    return ""


def damage_of_logs(directory: str) -> Iterator[str]:
    """What is wrong with the write-ahead logs and the MANIFEST, which may be growing. Errors: OSError."""
    for path in (*Path(directory).glob("[0-9]*[0-9].log"), *Path(directory).glob("MANIFEST-*")):
        with suppress(FileNotFoundError):
            if (scan := scan_log(path)).ending in (Ending.TORN, Ending.DAMAGED):
                yield f"{path.name} {scan.flaw}"


def _read_all(home: str) -> None:
    options, blocks = rd.Options(raw_mode=True), rd.BlockBasedOptions()
    blocks.set_bloom_filter(10, False)  # with any filter, opening the file reads its own
    options.set_block_based_table_factory(blocks)
    options.set_max_file_opening_threads(1)
    iterator = rd.Rdict(home, options, access_type=rd.AccessType.read_only(False)).iter()
    iterator.seek_to_first()
    while iterator.valid():
        iterator.next()
    iterator.status()
