"""Backups have a delete for each key of a range delete, and restored rows are not hidden by one."""

import pytest

import flaredb
from flaredb.backup.manifest import FORMAT, find_backup
from flaredb.backup.outcomes import Inquiry, Section
from flaredb.backup.selection import Selection
from flaredb.backup.storage import DirectoryStorage
from flaredb.engine.memory import MemoryEngine
from flaredb.model.commands import DATA_CFS, PUT, TXN_CFS
from flaredb.store.txn import copied_rows
from flaredb.store.txn.range_records import stage_range_records
from flaredb.txn.commands import Mutation, Op, RangeMode
from tests.backup.test_restore import cluster, shop  # noqa: F401
from tests.cli.rig import run
from tests.integration.range_deletes import delete_range, protect_range
from tests.patience import HANG_S
from tests.store.harness import region
from tests.txn.harness import Rows

KEPT = {b"a": b"1", b"order/0": b"long" * 100, b"z": b"2"}
DOOMED = {b"log/1": b"3", b"log/2": b"long" * 100, b"note/1": b"4"}
START, END = b"log/", b"o"
PRIMARY = {b"account/0": b"1"}


def stored(rows):
    return {cf: list(rows.scan(DATA_CFS[cf], b"", None)) for cf in TXN_CFS}


def copied(rows):
    engine = MemoryEngine()
    batch = engine.batch()
    for cf, found in stored(rows).items():
        for row in found:
            batch.put(DATA_CFS[cf], *row)
    stage_range_records(1, None, rows.range_records, batch)
    engine.write(batch)
    reader = copied_rows.open_rows(engine, region(1))
    return {cf: reader.take(DATA_CFS[cf], 2) + reader.take(DATA_CFS[cf], 100) for cf in TXN_CFS}


def restored(found):
    sections = [Section(b"", b"", found.__getitem__)]
    selection, rows = Selection(sections, b"", b""), Rows()
    inquiry = Inquiry(selection.locks())
    assert not inquiry.search(sections)
    rows.apply((PUT, *row) for some in selection.txn_keys(inquiry.outcomes) for row in some)
    return rows


def test_the_rows_are_those_that_deletes_of_each_key_leave(monkeypatch):
    monkeypatch.setattr(copied_rows, "PAGE_ROWS", 2)
    by_range, by_key = Rows(), Rows()
    expiring = {b"k3": Mutation(Op.PUT, b"k3", b"v", expires_ms=2**40)}
    for rows in (by_range, by_key):
        rows.write(1, 2, {b"a": b"1", b"k1": b"1", b"k2": b"long" * 100, b"k4": b"1", b"k5": b"1", **expiring})
        rows.write(3, 4, {b"k1": b"2", b"k4": None})
    by_key.write(10, 11, {b"z": b"p", **dict.fromkeys([b"k1", b"k2", b"k3", b"k5"])})
    assert not by_range.lock_range(10, b"k", b"l", RangeMode.DELETE, b"z")
    by_range.write(10, 11, {b"z": b"p"})
    for rows in (by_range, by_key):
        rows.write(20, 21, {b"k5": b"again", b"k6": b"new"})
    assert not by_range.lock_range(30, b"a", b"z")
    assert copied(by_range) == stored(by_key)


@pytest.mark.parametrize("is_committed", [False, True])
def test_an_undecided_range_delete_follows_its_primary(is_committed):
    rows = Rows()
    rows.write(1, 2, dict.fromkeys([b"a", b"k1", b"k2", b"k3"], b"old"))
    assert not rows.prewrite(10, {b"z": b"p", b"k2": b"own", b"k3": Mutation(Op.LOCK, b"k3")}).errors
    assert not rows.lock_range(10, b"k", b"l", RangeMode.DELETE, b"z")
    range_records, before = rows.range_records, rows.scan_pairs(ts=5)
    if is_committed:
        rows.commit(10, 11, b"z")
        rows.range_records = range_records  # as if the primary were in another region
    after = [(b"a", b"old"), (b"k2", b"own"), (b"z", b"p")] if is_committed else before
    assert (restored(copied(rows)).scan_pairs(), restored(copied(rows)).scan_pairs(ts=10)) == (after, before)


@pytest.fixture
def filled(shop):  # noqa: F811
    shop.database.run_transaction(lambda txn: txn.put_many(KEPT | DOOMED))
    return shop


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.parametrize("until", ["prewritten", "committed", "finished"])
@pytest.mark.parametrize("bounds", [(), ("--prefix", "note/")])
def test_a_backup_has_the_delete_if_its_primary_had_committed(filled, tmp_path, until, bounds):
    filled.backup("create", tmp_path, *bounds)
    delete_range(filled.cluster.address, START, END, *PRIMARY, until)
    filled.backup("create", tmp_path, *bounds)
    filled.wipe()
    has_no_row = bool(bounds) and until != "prewritten"
    told = filled.backup("restore", tmp_path, *bounds, code=int(has_no_row))
    assert ("no live row" in told) == has_no_row
    expected = KEPT | (DOOMED if until == "prewritten" else PRIMARY)
    assert filled.committed() == {key: value for key, value in expected.items() if not bounds or key == b"note/1"}


@pytest.mark.process
def test_moments_before_and_after_it_are_restored(filled, tmp_path):
    before = filled.write(b"1")
    whole = filled.committed()
    delete_range(filled.cluster.address, START, END, *PRIMARY)
    after = filled.write(b"1")
    left = {key: value for key, value in whole.items() if key not in DOOMED}
    filled.backup("create", tmp_path)
    manifest = find_backup(DirectoryStorage(tmp_path), "")
    keys = sum(chunk.shown_rows for each in manifest.regions for chunk in each.chunks)
    assert (manifest.format, keys) == (FORMAT, len(left))
    for moment, expected in ((before, whole), (after, left)):
        filled.backup("restore", tmp_path, "--replace", "--as-of", moment)
        assert filled.committed() == expected


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.parametrize("until", ["committed", "finished"])
@pytest.mark.parametrize("more", [(), ("--replace",)])
def test_a_deleted_range_counts_as_empty_and_takes_a_part_back(filled, tmp_path, until, more):
    filled.backup("create", tmp_path)
    delete_range(filled.cluster.address, START, END, *PRIMARY, until)
    filled.backup("restore", tmp_path, "--prefix", "log/2", *more)
    assert filled.committed() == KEPT | PRIMARY | {b"log/2": DOOMED[b"log/2"]}
    filled.backup("restore", tmp_path, "--prefix", "note/", *more)
    assert filled.committed().keys() == {*KEPT, *PRIMARY, b"log/2", b"note/1"}


@pytest.mark.process
def test_replacing_the_primary_finishes_the_delete_elsewhere(filled, tmp_path):
    filled.backup("create", tmp_path)
    delete_range(filled.cluster.address, b"n", END, *PRIMARY, "committed")
    protect_range(filled.cluster.address, b"b", b"m", b"b", 1)
    filled.backup("restore", tmp_path, "--end", "m", "--replace")
    assert filled.committed().keys() == {*KEPT, b"log/1", b"log/2"}


@pytest.mark.process
@pytest.mark.thorough
def test_a_directory_gets_it_too(filled, tmp_path):
    delete_range(filled.cluster.address, START, END, *PRIMARY, "committed")
    filled.backup("create", tmp_path / "backups")
    with flaredb.open(tmp_path / "shop", timeout=HANG_S) as db:
        assert run("backup", "restore", str(tmp_path / "backups"), "--db", str(tmp_path / "shop")).code == 0
        assert dict(db.scan()) == KEPT | PRIMARY
