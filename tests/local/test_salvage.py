"""Flips bytes in the real files of a database directory, and salvages it."""

import contextlib
import json
import os
import re
import shlex
import shutil
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest

import flaredb
from flaredb.cli.disk.directory import read_store
from flaredb.cli.disk.losses import Salvaged
from flaredb.client.directory.use import Directory, wait
from flaredb.engine.base import ALL_CFS, CF_META, EngineCorrupted
from flaredb.engine.rocks import open_rocks
from flaredb.local.growing import grow
from flaredb.local.waiting import wait_until
from flaredb.model.errors import FlareDBError
from flaredb.model.region import ranges_overlap
from tests.cli.rig import run
from tests.local.directories import kill_servers, opened, servers_of
from tests.patience import HANG_S

pytestmark = pytest.mark.process
KEYS = 900


@dataclass
class Item:
    id: int
    name: str


def key(number):
    return b"key/%04d" % number


class Sample:
    """One database with rows on several levels: after it was closed, and after its servers were killed."""

    def __init__(self, home: Path) -> None:
        self.closed, self.crashed = home / "closed", home / "crashed"
        self.ever, self._rng = set(), Random(1)
        with opened(self.closed) as db:
            self._write(db, 1)
            db.table("items", Item, key="id").put_many([Item(n, self._rng.randbytes(50).hex()) for n in range(400)])
            db.put(b"expiring", b"x" * 300, ttl=86_400)
            region = run("ctl", "region", "--db", str(self.closed)).out.splitlines()[1].split()[0]
            for words in (["compact"], ["region", "split", region, "--keys", "key/0450", "--wait"]):
                ran = run("ctl", *words, "--db", str(self.closed))
                assert ran.code == 0, ran
            self._write(db, 7)
            db.delete_many([key(n) for n in range(5, KEYS, 50)])
            db.delete_range(key(100), key(130))
        with opened(self.closed) as db:
            self._write(db, 11)
            self.rows = rows_of(db, self.closed)
            self.ever |= self.rows.items()
            kill_servers(self.closed)
            shutil.copytree(self.closed, self.crashed, ignore=shutil.ignore_patterns("BALLAST"))
            db.get(b"k")

    def _write(self, db, step):
        with raw_client(self.closed) as raw:
            for data, client in (("database", db), ("raw", raw)):
                for first in range(0, KEYS, 300):
                    pairs = {
                        key(n): self._rng.randbytes(100 if n % 3 else 300) for n in range(first, first + 300, step)
                    }
                    client.put_many(pairs)
                    self.ever |= {((data, name), value) for name, value in pairs.items()}

    def check(self, rows, ranges):
        """No row is invented, and all are exact outside of the ranges. Returns how many are not exact."""
        assert rows.items() <= self.ever
        inexact = {place for place, _ in rows.items() ^ self.rows.items()}
        for data, name in inexact:
            assert any(data == each[0] and ranges_overlap(name, name + b"\0", *each[1:3]) for each in ranges), name
        return len(inexact)


@contextlib.contextmanager
def raw_client(path):
    directory = Directory(str(path))
    try:
        wait(directory.starting())
        with flaredb.connect(directory.url, timeout=HANG_S) as raw:
            yield raw
    finally:
        directory.abandon()


def rows_of(db, path):
    with raw_client(path) as raw:
        return {(data, k): v for data, client in (("database", db), ("raw", raw)) for k, v in client.scan()}


@pytest.fixture(scope="module")
def sample(tmp_path_factory):
    return Sample(tmp_path_factory.mktemp("sample").resolve())


def copy(original, target):
    shutil.rmtree(target, ignore_errors=True)
    return shutil.copytree(original, target, ignore=shutil.ignore_patterns("BALLAST"))


def flip(file, offset, bits=1):
    with file.open("r+b") as content:
        os.pwrite(content.fileno(), bytes([os.pread(content.fileno(), 1, offset)[0] ^ bits]), offset)


def damage_value(store, value):
    """Compression may have replaced a part of it."""
    parts = [value[at : at + 8] for at in range(20, len(value) - 8)]
    for file in store.glob("*.sst"):
        if (offset := max(map(file.read_bytes().find, parts))) >= 0:
            flip(file, offset)


def files_of(directory):
    return {path: (path.stat().st_mtime_ns, path.is_file() and path.read_bytes()) for path in directory.rglob("*")}


def salvaged(store):
    before = files_of(store)
    with read_store(store) as reader:
        found = Salvaged(reader)
        rows = {("raw", name): value for _, name, value, _ in found.raw()}
        rows |= {("database", name): value for name, value, _ in found.database()}
        losses = found.losses()
    assert files_of(store) == before
    return rows, losses


def served(store):
    """All rows as the engine of a running store reads them; None if it reports damage."""
    try:
        engine = open_rocks(store)
        try:
            return [list(engine.scan(cf, b"", None)) for cf in ALL_CFS]
        finally:
            engine.close()
    except EngineCorrupted:
        return None


PLACES = {
    "block": ("*.sst", None),
    "index": ("*.sst", 2000),
    "footer": ("*.sst", 53),
    "log": ("*.log", None),
    "end of log": ("*.log", 300),
    "manifest": ("MANIFEST-*", None),
    "other": ("[CIOSVr]*", None),
    "missing": ("[0CM]*", None),
    "cut": ("*.sst", None),
}
"""Files, and within how many bytes of their end."""


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("seeds", [range(1), pytest.param(range(1, 8), marks=pytest.mark.nightly)])
def test_damage_costs_only_the_reported_ranges(sample, tmp_path, place, seeds):
    pattern, last_bytes = PLACES[place]
    for seed in seeds:
        rng = Random(f"{place} {seed}")
        original = (sample.crashed if seed % 2 or "log" in place else sample.closed) / "store"
        store = copy(original, tmp_path / "store")
        for _ in range(1 + seed % 3):
            file = rng.choice(sorted(file for file in store.glob(pattern) if file.stat().st_size))
            size = file.stat().st_size
            offset = size - 1 - rng.randrange(min(last_bytes or size, size))
            print(f"seed {seed}: {file.name} at {offset} of {size}")
            if place == "missing":
                file.unlink()
            elif place == "cut":
                os.truncate(file, offset)
            else:
                flip(file, offset, rng.randrange(1, 256))
        sample.check(*salvaged(store))
        if place != "missing" and (rows := served(store)) is not None:
            assert rows == served(copy(original, tmp_path / "sound"))


def test_sound_files_lose_nothing(sample):
    for directory in (sample.closed, sample.crashed):
        assert salvaged(directory / "store") == (sample.rows, [])


def test_a_bad_block_does_not_cost_the_rows_of_older_files(sample, tmp_path):
    store = copy(sample.closed / "store", tmp_path / "store")
    damage_value(store, sample.rows["raw", key(7)])
    rows, losses = salvaged(store)
    assert rows.keys() >= sample.rows.keys()
    assert sample.check(rows, losses)


def test_a_damaged_manifest_costs_no_row(sample, tmp_path):
    store = copy(sample.crashed / "store", tmp_path / "store")
    flip(next(store.glob("MANIFEST-*")), 100)
    rows, losses = salvaged(store)
    assert rows == sample.rows
    assert [loss[:3] for loss in losses] == [("database", b"", b""), ("raw", b"", b"")]


def test_a_missing_log_is_reported_without_the_mark(sample, tmp_path):
    store = copy(sample.crashed / "store", tmp_path / "store")
    for file in (*store.glob("*.log"), store / "SYNCED"):
        file.unlink()
    assert sample.check(*salvaged(store))


def test_the_command_names_ranges_and_tables_and_needs_no_pd(sample, tmp_path):
    shop, new = copy(sample.crashed, tmp_path / "shop"), tmp_path / "new"
    shutil.rmtree(shop / "pd")
    damage_value(shop / "store", next(value for value in sample.rows.values() if value.startswith(b'{"id":200,')))
    before = files_of(shop)
    ran = run("disk", "salvage", str(shop), str(new), "-o", "json")
    assert (ran.code, files_of(shop) == before) == (3, True), ran
    (told,) = json.loads(ran.out)["ranges"]
    assert told["tables"] == ["items"]
    with opened(new) as db:
        ranges = [(told["data"], bytes.fromhex(told["start_hex"]), bytes.fromhex(told["end_hex"]))]
        assert 0 < sample.check(rows_of(db, new), ranges) < 150
        assert 80_000 < db.ttl(b"expiring") <= 86_400
        db.put(b"k", b"v")
        assert "in use" in run("disk", "salvage", str(new), str(tmp_path / "other")).err
    for source, target, why in ((shop, new, "empty"), (shop, shop / "new", "outside"), (shop / "store", new, "export")):
        refused = run("disk", "salvage", str(source), str(target))
        assert (refused.code, why in refused.err) == (2, True)
    exports = [run("disk", "export", str(shop / "store"), "-", "--data", data) for data in ("database", "raw")]
    assert exports[0].code == 65
    assert sum(len(export.out.splitlines()) for export in exports) == json.loads(ran.out)["pairs"]
    assert files_of(shop) == before


def test_the_command_reports_after_damage_to_the_records_of_regions(sample, tmp_path):
    shop = copy(sample.closed, tmp_path / "shop")
    files = [file for file in shop.glob("store/*.sst") if b"name" + CF_META.encode() in file.read_bytes()[-2000:]]
    assert files
    for file in files:
        flip(file, 5)
    ran = run("disk", "salvage", str(shop), str(tmp_path / "new"), "-o", "json")
    assert ran.code in (0, 3), ran
    assert json.loads(ran.out)["pairs"] >= len(sample.rows)


@pytest.mark.thorough
def test_a_backup_fills_the_printed_ranges_but_mends_no_file(sample, tmp_path):
    shop, new, safe = copy(sample.closed, tmp_path / "shop"), tmp_path / "new", str(tmp_path / "safe")
    assert run("backup", "create", safe, "--db", str(shop)).code == 0
    shop = copy(sample.closed, tmp_path / "damaged")
    damage_value(shop / "store", sample.rows["database", key(603)])
    damage_value(shop / "store", next(value for value in sample.rows.values() if value.startswith(b'{"id":200,')))
    ran = run("disk", "salvage", str(shop), str(new), "-o", "table")
    assert "after " not in ran.out
    with opened(new) as db:
        assert rows_of(db, new) != sample.rows
        for options in re.findall("restore PLACE (.*)", ran.err):
            restored = run("backup", "restore", safe, *shlex.split(options), "--replace")
            assert (restored.code, "mend" in restored.err) == (0, False), restored
        assert rows_of(db, new) == sample.rows
    with opened(shop):
        assert run("ctl", "check", "--db", str(shop)).code == 3
        assert wait_until(lambda: run("status", "--db", str(shop)).code, HANG_S)
        restored = run("backup", "restore", safe, "--prefix", "expiring", "--into-prefix", "z", "--db", str(shop))
        assert "does not mend" in restored.err


@pytest.mark.thorough
@pytest.mark.parametrize("by_restart", [False, True])
def test_damage_ends_once_the_files_are_sound_again(sample, tmp_path, by_restart):
    shop = copy(sample.closed, tmp_path / "shop")

    def code(*words):
        return run(*words, "--db", str(shop)).code

    with opened(shop):
        files = {file: file.read_bytes() for file in shop.glob("store/*.sst")}
        damage_value(shop / "store", sample.rows["raw", key(601)])
        assert code("ctl", "check") == 3
        assert wait_until(lambda: code("status"), HANG_S)
        (file,) = (file for file, content in files.items() if file.exists() and file.read_bytes() != content)
        with file.open("r+b") as mended:
            mended.write(files[file])
        assert by_restart or (code("ctl", "check"), code("status")) == (0, 0)
    with opened(shop) as db:
        assert wait_until(lambda: code("status") == 0, HANG_S)
        assert rows_of(db, shop) == sample.rows
        assert (code("ctl", "compact"), file.exists()) == (0, False)


@pytest.mark.thorough
def test_a_damaged_directory_does_not_grow(sample, tmp_path):
    shop = copy(sample.closed, tmp_path / "shop")
    damage_value(shop / "store", sample.rows["raw", key(601)])
    with pytest.raises(FlareDBError, match=r"damaged.*flaredb disk salvage"):
        grow(str(shop), [])
    assert not (shop / "node-2").exists()


def test_a_damaged_directory_serves_sound_rows_and_names_the_command(sample, tmp_path):
    shop = copy(sample.closed, tmp_path.resolve() / "shop")
    advice = "sst.*flaredb disk salvage .* NEW"
    with opened(shop) as db:
        assert rows_of(db, shop) == sample.rows  # now the cache hides what happens on disk
        assert run("ctl", "check", "--db", str(shop)).code == 0
        for data in ("database", "raw"):
            damage_value(shop / "store", sample.rows[data, key(601)])
        checked = run("ctl", "check", "--db", str(shop))
        assert checked.code == 3
        assert re.search(advice, checked.out + checked.err, re.DOTALL)
    with opened(shop) as db, raw_client(shop) as raw:
        servers = servers_of(shop)
        calls = [db.get, db.increment, lambda name: list(db.scan(start=name)), lambda name: db.put(name, b""), raw.get]
        for call in (*calls, raw.increment):
            with pytest.raises(flaredb.errors.RequestRefusedError, match=advice):
                call(key(601))
        assert db.get(key(1)) == sample.rows["database", key(1)]
        db.put(key(1), b"new")
        assert wait_until(lambda: "disk salvage" in run("status", "--db", str(shop)).out, HANG_S)
        backup = run("backup", "create", str(tmp_path / "safe"), "--db", str(shop))
        lines = backup.err.splitlines()
        assert (backup.code, len(lines)) == (1, len(set(lines)))
        assert servers_of(shop) == servers


@pytest.mark.parametrize(
    "part",
    [
        "pd/MANIFEST-*",
        *(pytest.param(each, marks=pytest.mark.thorough) for each in ("pd/*.sst", "pd/VERSION", "store/*.log")),
    ],
)
def test_a_directory_that_does_not_open_names_the_command(sample, tmp_path, part):
    shop = copy(sample.crashed, tmp_path / "shop")
    for file in shop.glob(part):
        flip(file, 10)
    with pytest.raises(flaredb.errors.ConnectionError, match=r"(?s)damaged.*flaredb disk salvage"):
        opened(shop)
    rows, losses = salvaged(shop / "store")
    sample.check(rows, losses)
    assert bool(losses) != part.startswith("pd")


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [0, 3])
def test_servers_return_the_right_row_or_name_the_command(sample, tmp_path, seed):
    rng, shop = Random(seed), copy(sample.closed, tmp_path / "shop")
    file = rng.choice(sorted(shop.glob("store/*.sst" if seed % 4 else "pd/*.sst")))
    flip(file, rng.randrange(file.stat().st_size))
    errors = []
    for is_first in (True, False):
        try:
            with opened(shop) as db:
                for name in map(key, range(0, KEYS, 13)):
                    try:
                        assert db.get(name) == sample.rows.get(("database", name))
                    except flaredb.errors.RequestRefusedError as error:
                        errors.append(str(error))
                if is_first:
                    run("ctl", "compact", "--db", str(shop))
        except flaredb.errors.ConnectionError as error:
            errors.append(str(error))
    assert [error for error in errors if "flaredb disk salvage" not in error] == []
    sample.check(*salvaged(shop / "store"))
