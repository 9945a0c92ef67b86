"""A working copy of a damaged RocksDB directory that the library opens (docs/design/disks.md#salvage).

It has symbolic links to the table files, which RocksDB never changes, and the sound records of the logs. So nothing
writes to the original, which may be read-only.
"""

import contextlib
import fcntl
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import rocksdict as rd

from flaredb.engine.base import ALL_CFS, EngineLocked
from flaredb.engine.rocks_errors import damage_in
from flaredb.engine.rocks_log import BLOCK_BYTES, UNREADABLE, encode_records, read_records
from flaredb.engine.rocks_manifest import added_family, deleted_table
from flaredb.engine.rocks_mark import MARK_FILE, DataLost, SyncMark
from flaredb.engine.rocks_tables import Table

_OPTIONS = """\
[Version]
  rocksdb_version=9.8.4
  options_file_version=1.1
[DBOptions]
  track_and_verify_wals_in_manifest={checks_logs}
  paranoid_checks=false
  create_missing_column_families=true
  skip_stats_update_on_db_open=true
  max_open_files=64
  max_file_opening_threads=1
  allow_fallocate=false
  info_log_level=FATAL_LEVEL
[CFOptions "default"]
"""


@contextlib.contextmanager
def at_rest(directory: Path) -> Iterator[None]:
    """Keep other processes from opening the engine, without writing. Errors: EngineLocked if one has it open."""
    with contextlib.ExitStack() as stack:
        try:
            with contextlib.suppress(FileNotFoundError):
                fcntl.lockf(stack.enter_context((directory / "LOCK").open("rb")), fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            raise EngineLocked(f"{directory}: in use by another process; stop the programs that have it open") from None
        yield


class WorkingCopy:
    """Post: all of its rows are in table files. Errors: those of the library; OSError."""

    def __init__(self, original: Path, scratch: Path) -> None:
        """``scratch`` is an empty directory with room for the write-ahead logs."""
        self.damage: list[str] = []
        """What may have cost any key its newest writes."""
        self._original, self._scratch, self._path = original.absolute(), scratch, scratch / "engine"
        self._path.mkdir()
        for table in self._files(r"\d+\.sst"):
            (self._path / table.name).symlink_to(table)
        for file in self._files(rf"CURRENT|MANIFEST-\d+|{MARK_FILE}"):
            (self._path / file.name).write_bytes(_readable(file))
        with contextlib.closing(SyncMark(str(self._path))) as mark:
            self.is_rebuilt = not self._has_manifest(mark)
            """The files are not in the order of their age, so only iterators find the newest version of a row."""
            if self.is_rebuilt:
                self._rebuild_manifest()
            try:
                mark.check_sequence(self._replay_logs())
            except DataLost as error:
                self.damage.append(str(error))
        self._records, _ = read_records(self._manifest().read_bytes())
        self._families: list[str] = rd.Rdict.list_cf(str(self._path))
        """By id: none is ever dropped."""

    def open_without(self, tables: Iterable[Table]) -> Any:
        """A read-only database of the library that lacks these files. It reads its MANIFEST only now."""
        edits = [deleted_table(self._families.index(table.cf), table) for table in tables]
        self._manifest().write_bytes(encode_records([*self._records, *edits]))
        return self._open(rd.AccessType.read_only(False))

    def _has_manifest(self, mark: SyncMark) -> bool:
        manifests = self._files(r"MANIFEST-\d+")
        if len(manifests) == 1:  # then CURRENT is not needed
            (self._path / "CURRENT").write_text(f"{manifests[0].name}\n", encoding="ascii")
        with contextlib.suppress(DataLost, FileNotFoundError, ValueError):
            mark.check_files()
            records, is_whole = read_records(self._manifest().read_bytes())
            self._manifest().write_bytes(encode_records(records))
            return is_whole and bool(records)
        return False

    def _rebuild_manifest(self) -> None:
        """The library finds the column families that have table files. The logs need the ids of the others too."""
        self.damage.append("the MANIFEST, which lists the table files, is damaged or missing")
        rd.Rdict.repair(str(self._path), self._options())
        found = rd.Rdict.list_cf(str(self._path))
        texts = (_readable(file).decode(errors="replace") for file in self._files(r"OPTIONS-\d+"))
        listed = (re.findall(r'^\[CFOptions "(.*)"\]', text, re.MULTILINE) for text in texts)
        by_id = next((names for names in listed if sorted(names) == sorted(ALL_CFS)), None)
        if by_id is None:
            raise DataLost("the MANIFEST and all OPTIONS files are damaged or missing")
        edits = [added_family(number, cf, len(by_id)) for number, cf in enumerate(by_id) if cf not in found]
        records, _ = read_records(self._manifest().read_bytes())
        self._manifest().write_bytes(encode_records([*records, *edits]))

    def _replay_logs(self) -> int:
        """Returns the number of the last write."""
        logs = self._files(r"\d+\.log")
        if not logs:  # even a closed engine has an empty one
            self.damage.append("the write-ahead log is missing")
        for log in logs:
            records, is_whole = read_records(_readable(log))
            (self._path / log.name).write_bytes(encode_records(records))
            if not is_whole:
                self.damage.append(f"the write-ahead log {log.name} has damaged or incomplete records")
        try:
            database = self._open(rd.AccessType.read_write())
        except Exception as error:
            if not damage_in(str(error)):
                raise
            self.damage.append(damage_in(str(error)))
            database = self._open(rd.AccessType.read_write(), checks_logs=False)
        with contextlib.closing(database):
            return int(database.latest_sequence_number())

    def _open(self, access: Any, checks_logs: bool = True) -> Any:
        options = self._options(checks_logs)
        return rd.Rdict(str(self._path), options, dict.fromkeys(ALL_CFS, options), access)

    def _options(self, checks_logs: bool = True) -> Any:
        """They have no Bloom filters, so damage to those costs nothing."""
        text = _OPTIONS.format(checks_logs=str(checks_logs).lower())
        (self._scratch / "OPTIONS-000001").write_text(text, encoding="ascii")
        options, _ = rd.Options.load_latest(str(self._scratch))
        options.set_disable_auto_compactions(True)
        return options

    def _manifest(self) -> Path:
        return self._path / Path((self._path / "CURRENT").read_text(encoding="ascii").strip() or "none").name

    def _files(self, pattern: str) -> list[Path]:
        return sorted(file for file in self._original.iterdir() if re.fullmatch(pattern, file.name))


def _readable(path: Path) -> bytes:
    """The content of a file, with zeros for the blocks that the disk cannot read."""
    blocks = []
    with path.open("rb", buffering=0) as file:
        for at in range(0, path.stat().st_size, BLOCK_BYTES):
            try:
                file.seek(at)
                blocks.append(file.read(BLOCK_BYTES))
            except OSError as error:
                if error.errno not in UNREADABLE:
                    raise
                blocks.append(bytes(BLOCK_BYTES))
    return b"".join(blocks)
