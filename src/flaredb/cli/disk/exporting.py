"""``flaredb disk export``: the data of one stopped store, and what its directory cannot decide."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import click

from flaredb.cli.disk.contents import Contents
from flaredb.cli.disk.directory import directory_argument, read_store
from flaredb.cli.disk.rows import family_of, family_option, key_range
from flaredb.cli.exits import EXIT_DONE, EXIT_FAILURE
from flaredb.cli.files.names import PLAIN, TXN
from flaredb.cli.grammar import PrintingCommand, Session, data_option, pass_session
from flaredb.cli.kv.calls import Bounds, range_options
from flaredb.cli.kv.exporting import open_target
from flaredb.cli.kv.formats import FORMATS, PairWriter, format_of
from flaredb.cli.terminal import echo
from flaredb.engine.rocks_salvage import SalvageReader
from flaredb.model.commands import CLIENT_CFS
from flaredb.model.exits import EXIT_STATE_CORRUPT
from flaredb.model.notation import readable_key, readable_range
from flaredb.model.region import ranges_overlap
from flaredb.status.words import count
from flaredb.store.salvage.committed import Found
from flaredb.store.salvage.log_tail import Touched
from flaredb.txn.rows import encode_key

NAMED_MAX = 10
"""A line names this many keys or ranges, and counts the others."""


@click.command("export", cls=PrintingCommand)
@directory_argument
@click.argument("name", metavar="FILE")
@range_options
@click.option("--format", "form", type=click.Choice(FORMATS), help="file format  [default: by the file's extension]")
@click.option("--force", is_flag=True, help="replace FILE if it exists")
@data_option
@family_option
@click.option("--certain-only", is_flag=True, help="leave out the last writes, which may not be committed")
@click.option("--undecided", metavar="FILE", help="write the values of undecided transactions to this second file")
@pass_session
def export(
    session: Session,
    directory: Path,
    name: str,
    bounds: Bounds,
    form: str | None,
    force: bool,
    cf: str | None,
    certain_only: bool,
    undecided: str | None,
) -> int:
    """Write the pairs of a range in DIR to a csv or jsonl file, which flaredb kv import reads.

    The file has the committed keys, with their expiry times. Standard error names what this directory lacks or cannot
    decide. FILE is written all the same, but the exit status is then 1, or 65 if files are damaged.
    """
    family = family_of(session, cf)
    if undecided and family:
        raise click.UsageError("raw data has no transactions: leave --undecided out")
    if undecided and Path(undecided).resolve() == Path(name).resolve():
        raise click.UsageError("--undecided needs a file of its own")
    with read_store(directory) as reader, contextlib.ExitStack() as files:

        def writer_of(file: str) -> PairWriter:
            chosen = "jsonl" if file == "-" and form is None else format_of(file, form)
            return PairWriter(files.enter_context(open_target(file, force)), chosen, PLAIN if family else TXN)

        data = _Data(reader, bounds, certain_only)
        if not session.data and data.has_other_kind(family):
            other = "keys of the database" if family else "raw data"
            raise click.UsageError(f"{directory} has {other}: export with --data database, and again with --data raw")
        if family is None:
            pairs = data.write_transactional(writer_of(name), writer_of(undecided) if undecided else None)
        else:
            pairs = data.write_plain(writer_of(name), family)
        for other in CLIENT_CFS:
            if family and not cf and other != family and data.has_rows(other):
                data.doubt(f"not exported: raw keys in the column family {other}; use --cf {other}")
        data.tell_unreadable()
    if "-" not in (name, undecided):
        caveat = f"; may be incomplete: see {count(data.doubts, 'doubt')} on standard error" if data.doubts else ""
        session.show({"pairs": pairs, "doubts": data.doubts}, f"exported {pairs:,} pairs{caveat}")
    if data.doubts and (reader.gaps or reader.damage):
        return EXIT_STATE_CORRUPT
    return EXIT_FAILURE if data.doubts else EXIT_DONE


class _Data:
    """The rows of a range after the logs are applied. It reports each doubt when it meets it."""

    def __init__(self, reader: SalvageReader, bounds: Bounds, is_certain_only: bool) -> None:
        self.doubts = 0
        self._contents = Contents(reader, is_certain_only)
        self._start, self._end = key_range(bounds)
        for replica in self._contents.replicas:
            region, place = replica.region, f"region {replica.region_id}"
            is_wanted = region is None or self._overlaps(region.start_key, region.end_key)
            if (tail := self._contents.tails.get(replica.region_id)) is None:
                if is_wanted:
                    self.doubt(
                        f"{place}: rows may be missing or old: {replica.damage or 'a snapshot was being installed'}"
                    )
                continue
            if tail.damage:
                self.doubt(f"{place}: {tail.damage}")
            if changes := _changes(tail.unsure):
                action = "left out" if is_certain_only else "applied (--certain-only leaves them out)"
                self.doubt(
                    f"{place}: cannot tell whether the last writes in its log were committed; {action}: {changes}"
                )
            if changes := _changes(tail.blocked):
                self.doubt(f"{place}: writes after an unapplied split or merge in its log are left out: {changes}")
        if gaps := [readable_range(*gap, bound=True) for gap in self._contents.uncovered() if self._overlaps(*gap)]:
            self.doubt(
                f"this directory has no complete replica of {_listed(gaps)}: export those keys from another store"
            )

    def has_rows(self, cf: str) -> bool:
        """Whether a plain column family has a row in the range."""
        return any(self._contents.rows.scan(cf, self._start, self._end, limit=1, keys_only=True))

    def has_other_kind(self, family: str | None) -> bool:
        """Whether the range has raw data; or, given a ``family`` of that, whether it has keys of the database."""
        if family is None:
            return any(map(self.has_rows, CLIENT_CFS))
        return any(found.value is not None or found.doubt for found in self.transactional())

    def transactional(self) -> Iterator[Found]:
        """The transactional keys of the range."""
        return self._contents.transactional(self._start, self._end)

    def write_plain(self, writer: PairWriter, cf: str) -> int:
        """Returns the number of pairs. Expired ones are among them, with their times: the import judges those."""
        pairs = 0
        for key, value, expires_ms in self._contents.raw(cf, self._start, self._end):
            writer.write(key, value, expires_ms)
            pairs += 1
        return pairs

    def write_transactional(self, writer: PairWriter, second: PairWriter | None) -> int:
        """Returns the number of pairs given to ``writer``. ``second`` gets the undecided values."""
        pairs = doubts = 0
        for found in self.transactional():
            if found.value is not None:
                writer.write(found.key, found.value, found.expires_ms)
                pairs += 1
            if found.doubt:
                doubts += 1
                if doubts <= NAMED_MAX or second is not None:
                    _tell(f"cannot decide {readable_key(found.key)}: {found.doubt}")
            if second is not None and found.undecided is not None:
                second.write(found.key, found.undecided, found.undecided_expires_ms)
        self.doubts += doubts
        if doubts:
            advice = "" if second else "; --undecided FILE names all, and saves the new values"
            _tell(f"{count(doubts, 'database key')} undecided: the export has the state before{advice}")
        return pairs

    def tell_unreadable(self) -> None:
        """Name the keys that damaged files have cost."""
        for data, start, end, cause in sorted(set(self._contents.unreadable())):
            self.doubt(f"{data} rows of {readable_range(start, end)} may be missing or old: {cause}")

    def doubt(self, sentence: str) -> None:
        """Report and count what the file may lack."""
        self.doubts += 1
        _tell(sentence)

    def _overlaps(self, start: bytes, end: bytes) -> bool:
        """Whether a region's range can have wanted rows, of either kind."""
        encoded = encode_key(self._start), encode_key(self._end) if self._end else b""
        return ranges_overlap(start, end, self._start, self._end or b"") or ranges_overlap(start, end, *encoded)


def _changes(touched: Touched) -> str:
    return _listed(
        ["the deletion of a range"] * bool(touched.ranges) + [readable_key(key) for key in sorted(touched.keys)]
    )


def _listed(texts: list[str]) -> str:
    return ", ".join(texts[:NAMED_MAX]) + (f" and {len(texts) - NAMED_MAX:,} more" if len(texts) > NAMED_MAX else "")


def _tell(sentence: str) -> None:
    echo(f"flaredb: {sentence}", err=True)
