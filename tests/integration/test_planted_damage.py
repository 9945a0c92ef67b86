"""A hundred damages in the directory of a killed store: it refuses to serve, or has every row. Wrong rows never."""

import os
import random
import shutil
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from flaredb.engine.base import ALL_CFS, EngineCorrupted
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_mark import MARK_FILE
from flaredb.local.waiting import wait_until
from flaredb.model.keys import GENERATION_COPY_KEY, GENERATION_KEY
from flaredb.testing import Cluster
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]

PLANTED = 100
UNSYNCED = GENERATION_KEY, GENERATION_COPY_KEY
PAGE_BYTES = 4096
BATCH_ROWS = 1_000

Rows = dict[str, list[tuple[bytes, bytes]]]


@pytest.fixture(scope="module")
def killed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of a store that was killed, ``now``, and as it was some thousand writes earlier, ``before``."""
    path = tmp_path_factory.mktemp("killed")
    config = {"rocksdb": {"write-buffer-size": "1MiB"}}  # so that there are table files, too
    with Cluster(3, split_keys=["3"], config=config) as cluster, cluster.connect() as db:
        directory = cluster._running().directory / "store-2"
        for batch in range(6):
            if batch == 3:
                cluster.pause(2)
                assert wait_until(lambda: _is_copied(directory, path / "before"), HANG_S)
                cluster.resume(2)
            keys = range(batch * BATCH_ROWS, (batch + 1) * BATCH_ROWS)
            db.put_many({b"%05d" % key: random.Random(key).randbytes(500) for key in keys}, idempotent=True)
        _wait_for_mark(directory)
        cluster.kill(2)
        shutil.copytree(directory, path / "now")
    return path


def _is_copied(directory: Path, target: Path) -> bool:
    """Copy a directory. False if a file went meanwhile: a process may still be about to pause."""
    shutil.rmtree(target, ignore_errors=True)
    try:
        shutil.copytree(directory, target)
    except OSError:
        return False
    return True


def _wait_for_mark(directory: Path) -> None:
    """Wait until the store has marked its last writes as synced, in the pause after them (server/syncer.py)."""
    ended_s = time.time()
    assert wait_until(lambda: (directory / MARK_FILE).stat().st_mtime > ended_s + 1, HANG_S)


def flip_a_bit(file: Path, before: Path, rng: random.Random) -> None:
    data = bytearray(file.read_bytes())
    data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
    file.write_bytes(data)


def zero_a_page(file: Path, before: Path, rng: random.Random) -> None:
    data = bytearray(file.read_bytes())
    start = rng.randrange(len(data)) // PAGE_BYTES * PAGE_BYTES
    data[start : start + PAGE_BYTES] = bytes(len(data[start : start + PAGE_BYTES]))
    file.write_bytes(data)


def cut_the_end(file: Path, before: Path, rng: random.Random) -> None:
    size_bytes = file.stat().st_size
    os.truncate(file, size_bytes - rng.randint(1, min(size_bytes, PAGE_BYTES)))


def lose(file: Path, before: Path, rng: random.Random) -> None:
    file.unlink()


def bring_back_an_older_copy(file: Path, before: Path, rng: random.Random) -> None:
    """Restore a random file that was there before, and is another now."""
    names = [old.name for old in sorted(before.iterdir()) if old.is_file() and (file.parent / old.name).exists()]
    changed = [name for name in names if (before / name).read_bytes() != (file.parent / name).read_bytes()]
    name = rng.choice(changed)
    shutil.copy(before / name, file.parent / name)


DAMAGES: list[Callable[[Path, Path, random.Random], None]] = [
    flip_a_bit,
    zero_a_page,
    cut_the_end,
    lose,
    bring_back_an_older_copy,
]


def read_all(directory: Path) -> Rows:
    """Everything that the store keeps, but for its generation, which is written without a sync.

    Errors: EngineCorrupted.
    """
    engine = open_rocks(directory)
    try:
        return {cf: [row for row in engine.scan(cf, b"", None) if row[0] not in UNSYNCED] for cf in ALL_CFS}
    finally:
        engine.close()


def test_damage_never_changes_what_is_read(killed: Path, tmp_path: Path) -> None:
    shutil.copytree(killed / "now", tmp_path / "whole")
    whole = read_all(tmp_path / "whole")
    assert len(whole["default"]) == 6 * BATCH_ROWS
    ends: Counter[str] = Counter()
    for seed in range(PLANTED):
        rng = random.Random(seed)
        directory = tmp_path / str(seed)
        shutil.copytree(killed / "now", directory)
        files = sorted(file for file in directory.iterdir() if file.is_file() and file.stat().st_size)
        file, damage = rng.choice(files), DAMAGES[seed % len(DAMAGES)]
        damage(file, killed / "before", rng)
        try:
            found = read_all(directory)
        except EngineCorrupted:
            ends["refused"] += 1
        else:
            assert found == whole, f"{damage.__name__} {file.name}, seed {seed}: other rows"
            ends["whole"] += 1
        shutil.rmtree(directory)
    assert ends["refused"] > PLANTED / 3, ends
