"""``flaredb disk`` on the directory of a store that does not run."""

import json
from pathlib import Path

import pytest

from flaredb.engine.base import CF_META, Engine
from flaredb.engine.rocks import open_rocks
from flaredb.model.ids import ClusterId, PeerId, RegionId, StoreId
from flaredb.model.keys import region_state_key
from flaredb.store.replicas.bootstrap import create_regions, write_store_ident
from flaredb.store.replicas.lifecycle import read_tombstone
from tests.cli.rig import run
from tests.store.harness import region


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """A store with the regions 1 (up to m) and 2, and a row in each."""
    engine: Engine = open_rocks(tmp_path / "store")
    write_store_ident(engine, ClusterId(7), StoreId(1))
    create_regions(engine, StoreId(1), [region(1, end=b"m"), region(2, start=b"m")])
    batch = engine.batch()
    batch.put("default", b"a", b"1")
    batch.put("default", b"x", b"2")
    engine.write(batch)
    engine.close()
    return tmp_path / "store"


def test_the_replicas_are_listed(directory: Path) -> None:
    ran = run("disk", "regions", str(directory), "-o", "json")
    shown = json.loads(ran.out)
    assert (shown["cluster_id"], shown["store_id"]) == (7, 1)
    assert [(item["region_id"], item["last_index"], item["damage"]) for item in shown["regions"]] == [
        (1, 5, ""),
        (2, 5, ""),
    ]
    assert "-inf" in run("disk", "regions", str(directory)).out


def test_raw_rows_are_read_and_exported(directory: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert run("disk", "get", str(directory), "a").code == 3
    monkeypatch.setenv("FLAREDB_DATA", "raw")
    assert run("disk", "get", str(directory), "a").out == "1\n"
    assert run("disk", "get", str(directory), "b").code == 3
    assert run("disk", "scan", str(directory), "--prefix", "x", "-o", "tsv").out == "key\tvalue\nx\t2\n"
    ran = run("disk", "export", str(directory), str(tmp_path / "rows.csv"), "--start", "b")
    assert (ran.code, (tmp_path / "rows.csv").read_text()) == (
        0,
        "key,value,flaredb_kind,flaredb_expires\nx,2,plain,\n",
    )


def test_a_replica_is_buried_with_its_rows(directory: Path) -> None:
    ran = run("disk", "tombstone", str(directory), "2", "--yes")
    assert "operator add remove-peer 2 1" in ran.out
    engine = open_rocks(directory)
    tombstone = read_tombstone(engine, RegionId(2))
    assert tombstone is not None
    assert tombstone[0] == PeerId(21)
    assert list(engine.scan("default", b"", None)) == [(b"a", b"1")]
    engine.close()
    assert run("disk", "tombstone", str(directory), "2", "--yes").code == 2


def test_a_damaged_record_is_told_and_its_replica_buried_by_its_id(directory: Path) -> None:
    engine = open_rocks(directory)
    batch = engine.batch()
    batch.put(CF_META, region_state_key(RegionId(2)), b"\x01?")
    engine.write(batch)
    engine.close()
    assert "does not decode" in run("disk", "regions", str(directory)).out
    assert "--peer" in run("disk", "tombstone", str(directory), "2", "--yes").err
    assert run("disk", "tombstone", str(directory), "2", "--peer", "21", "--yes").code == 0


def test_only_a_stopped_store_is_opened(directory: Path, tmp_path: Path) -> None:
    assert "not the data directory" in run("disk", "regions", str(tmp_path)).err
    engine = open_rocks(directory)
    ran = run("disk", "regions", str(directory))
    assert ran.code == 74
    assert str(directory) in ran.err
    engine.close()
