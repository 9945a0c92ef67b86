"""The follower of a continuous backup on a real store, with a short pace and a place that fails."""

import asyncio
import shutil
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from flaredb import aio
from flaredb.backup import follower
from flaredb.backup.follower import Follower
from flaredb.backup.log_upkeep import Pace
from flaredb.backup.segments import Segment, list_segments, write_segment
from flaredb.backup.storage import DirectoryStorage, StorageError
from flaredb.backup.windows import find_windows
from flaredb.cli.backup.follow import ThreadHost
from flaredb.client.txn.cores import txn_core
from flaredb.client.txn.upkeep import finish_old_locks
from flaredb.pd.cluster.backup_log import after_report
from flaredb.testing import Cluster
from flaredb.txn.commands import DeleteRange, Mutation, Op, Prewrite
from flaredb.wire.pd_states import LogRecord, LogReport
from tests.backup.logs import add_base, all_changes, all_ranges
from tests.backup.shop import die
from tests.patience import HANG_S

pytestmark = pytest.mark.process

PACE = Pace(segment_ms=30, file_bytes=20_000)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, split_keys=["g", "p"]) as cluster:
        yield cluster


class Place(DirectoryStorage):
    is_down = False

    def put(self, name, data):
        if self.is_down:
            raise StorageError("the place is down")
        super().put(name, data)


class Scene(ThreadHost):
    """Stands for PD: it keeps the record, and gives each log a base."""

    def __init__(self, cluster, db, path):
        self.cluster, self.db, self.place = cluster, db, Place(path)
        self.record, self.error, self.followers = LogRecord(), "", []
        self.is_behind = False

    def report(self, report):
        yield from self.call(lambda: None)
        before, self.record, self.error = self.record, after_report(self.record, report), report.error
        if self.record.log != before.log:
            add_base(self.place, report.written_ts, report.log)
        return self.record

    def fork_if_behind(self):
        if is_behind := self.is_behind:
            self.record, self.is_behind = LogRecord(), False
        return is_behind

    def start(self, pace=PACE):
        client = self.cluster.aio_connect()
        self.follower = Follower(txn_core(client._core), self.place, self, pace, self.fork_if_behind)
        run = client._run(self.follower.run())
        self.followers.append((client, asyncio.ensure_future(run)))

    async def stop(self):
        while self.followers:
            client, task = self.followers.pop()
            assert not task.done(), task.exception()
            task.cancel()
            await client.close()

    async def until(self, condition):
        async with asyncio.timeout(HANG_S):
            while not condition():
                assert not any(task.done() for _, task in self.followers)
                await asyncio.sleep(0.01)

    async def saved(self):
        """Wait until the present can be restored. Returns its window."""
        async with self.db.snapshot() as snapshot:
            await snapshot.get(b"any")
        await self.until(lambda: self.record.saved_ts >= snapshot.ts)
        return find_windows(self.place)[-1]

    async def logged(self):
        return [change[2:4] for change in all_changes(self.place, await self.saved())]


@asynccontextmanager
async def following(cluster, path, pace=PACE):
    async with aio.open(cluster.url, timeout=HANG_S) as db:
        scene = Scene(cluster, db, path)
        scene.start(pace)
        try:
            await scene.saved()
            yield scene, db
        finally:
            await scene.stop()


async def test_it_has_puts_deletes_expiry_times_and_the_commits_of_dead_clients(cluster, tmp_path):
    async with following(cluster, tmp_path) as (scene, db), cluster.aio_connect() as raw:
        await db.put_many({b"a1": b"1", b"z1": b"2"})
        await db.delete(b"a1")
        await db.put(b"h1", b"3", ttl=1_000)
        await die(raw, [b"a2", b"z2"], committed=1)
        await die(raw, [b"a3", b"z3"])
        changes = all_changes(scene.place, await scene.saved())
    assert [change[2] for change in changes] == [b"a1", b"z1", b"a1", b"h1", b"a2", b"z2"]
    assert [change[3] for change in changes[:4]] == [b"1", b"2", None, b"3"]
    assert changes[3][4] - (changes[3][0] >> 18) == pytest.approx(1_000_000, rel=0.05)


@pytest.mark.parametrize("count", [300, 3_000])
async def test_a_range_delete_over_several_regions_is_one_record(tmp_path, count):
    keys = [b"%b/%04d" % (first, number) for first in (b"o", b"p") for number in range(count // 2)]
    with Cluster(1, split_keys=["p"]) as cluster:  # a range that was deleted before comes as the parts written since
        async with following(cluster, tmp_path) as (scene, db):
            await db.put_many(dict.fromkeys(keys, b"x"))
            async with db.transaction() as txn:
                await txn.put(b"a", b"primary")
                await txn.delete_range(b"o/", b"p0")
            window = await scene.saved()
    assert [each[2:] for each in all_ranges(scene.place, window)] == [(b"o/", b"p0")]
    assert len(all_changes(scene.place, window)) == count + 1


@pytest.mark.parametrize("idle_regions", [1, 150])
async def test_an_idle_log_advances_without_new_files(cluster, tmp_path, monkeypatch, idle_regions):
    monkeypatch.setattr(follower, "IDLE_REGIONS", idle_regions)
    async with following(cluster, tmp_path) as (scene, db):
        for _ in range(6):
            await scene.saved()
        assert len(list_segments(scene.place)) <= 3
        await db.put(b"awake", b"1")
        assert await scene.logged() == [(b"awake", b"1")]


async def test_an_idle_log_rests_until_a_commit_or_a_flush(cluster, tmp_path):
    async with following(cluster, tmp_path) as (scene, db):
        await scene.stop()
        scene.start(replace(PACE, idle_ms=3_000_000))
        written, put = [], scene.place.put
        scene.place.put = lambda name, data: (put(name, data), name.startswith("log/") and written.append(name))
        await scene.until(lambda: written)
        await asyncio.sleep(20 * PACE.segment_ms / 1_000)
        assert len(written) <= 3
        await db.put(b"awake", b"2")
        await scene.until(lambda: any(name.endswith("-1") for name in written) and written[-1].endswith("-0"))
        count = len(written)
        scene.follower.flush()
        await scene.until(lambda: len(written) > count)


async def test_it_goes_on_through_an_outage_and_with_other_followers(cluster, tmp_path):
    async with following(cluster, tmp_path) as (scene, db):
        scene.place.is_down = True
        await db.put(b"b", b"0")
        await scene.until(lambda: "is down" in scene.error)
        await scene.stop()
        scene.start()
        scene.start(replace(PACE, segment_ms=17))
        scene.place.is_down = False
        for number in range(1, 30):
            await db.put(b"b", b"%d" % number)
        assert await scene.logged() == [(b"b", b"%d" % number) for number in range(30)]
        assert len(find_windows(scene.place)) == 1


async def test_a_new_follower_does_not_take_the_last_one_for_a_copy_of_the_cluster(cluster, tmp_path):
    async with following(cluster, tmp_path) as (scene, _):
        await scene.stop()
        record, names = scene.record, scene.place.names

        def after_one_more_segment(prefix):
            if prefix.startswith("log/") and scene.record == record:
                scene.record = after_report(record, LogReport(record.log, record.log, record.claimed_ts + 1))
                write_segment(scene.place, Segment(record.log, record.written_ts, record.claimed_ts + 1, 0), [])
            return names(prefix)

        scene.place.names = after_one_more_segment
        scene.start()
        assert (await scene.saved()).log == record.log


async def test_segments_are_joined_while_it_follows(cluster, tmp_path):
    async with following(cluster, tmp_path, replace(PACE, upkeep_ms=600)) as (scene, db):
        written = []
        async with asyncio.timeout(HANG_S):
            while not any(segment.changes > 1 for segment in list_segments(scene.place)):
                written.append((b"j", b"%d" % len(written)))
                await db.put(*written[-1])
                await scene.saved()
        assert await scene.logged() == written


async def destroy_versions(scene):
    core = txn_core(scene.followers[0][0]._core)
    command = DeleteRange(b"c", b"d")
    await scene.followers[0][0]._run(core.call_with_retry(b"c", lambda _: command, core.now_ms() + 60_000))


async def fail_for_long(scene):
    await scene.stop()
    scene.start(replace(PACE, barrier_ms=500))
    await scene.saved()
    scene.place.is_down = True
    await scene.until(lambda: scene.followers and "it has failed for" in scene.error)
    scene.place.is_down = False


async def lose_the_bases(scene):
    shutil.rmtree(scene.place._root / "backups")


async def write_as_a_copy_of_the_cluster(scene):
    await scene.stop()
    async with scene.db.snapshot() as now:  # later than any claim, also one of the stopped follower that arrives late
        await now.get(b"any")
    write_segment(scene.place, Segment(scene.record.log, scene.record.written_ts, now.ts, 0), [])
    scene.start()


@pytest.mark.parametrize("mishap", [destroy_versions, fail_for_long, lose_the_bases, write_as_a_copy_of_the_cluster])
async def test_a_log_that_cannot_go_on_is_followed_by_another(cluster, tmp_path, mishap):
    async with following(cluster, tmp_path) as (scene, db):
        await db.put(b"c", b"1")
        first = await scene.saved()
        await mishap(scene)
        await scene.until(lambda: scene.record.log != first.log)
        await db.put(b"c", b"2")
        assert await scene.logged() == [(b"c", b"2")]
        *earlier, last = find_windows(scene.place)
        assert all(window.until < last.since for window in earlier)
        assert bool(scene.record.earlier_ts) == (mishap is not lose_the_bases), "PD tells only of what is there"


async def test_after_a_pause_it_looks_for_a_fork(cluster, tmp_path, monkeypatch):
    async with following(cluster, tmp_path) as (scene, _):
        first, scene.is_behind = scene.record.log, True
        monkeypatch.setattr(follower, "PAUSE_MS_MAX", 0)
        await scene.until(lambda: scene.record.log not in ("", first))


async def test_it_looks_for_a_fork_before_it_continues_a_log(cluster, tmp_path):
    """The original may have made only periodic backups since the image."""
    async with following(cluster, tmp_path) as (scene, _):
        await scene.stop()
        first, scene.is_behind = scene.record.log, True
        scene.start()
        assert (await scene.saved()).log != first


async def test_it_names_the_lock_that_it_waits_for(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(follower, "STALLED_MS", 0)
    async with following(cluster, tmp_path) as (scene, _), cluster.aio_connect() as raw:
        core = txn_core(raw._core)
        deadline_ms = core.now_ms() + int(HANG_S * 1000)
        ts = await raw._run(core.timestamp(deadline_ms))
        prewrite = Prewrite([Mutation(Op.PUT, b"held", b"")], b"held", ts, 3_600_000)
        await raw._run(core.call_with_retry(b"held", lambda _: prewrite, deadline_ms))
        await scene.until(lambda: scene.error == f"transaction {ts} holds a lock on key held")
        await finish_old_locks(raw, ts)
        await scene.saved()
        await scene.until(lambda: not scene.error)
