"""The parts of the tour, in order. Those that move regions are in moves.py, those on a database in database.py."""

import sys
import time
import unicodedata
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import flaredb
from flaredb import __version__
from flaredb.cli.tables import regions_table
from flaredb.cli.terminal import open_console
from flaredb.cli.tour.database import PATIENCE_S, Shop
from flaredb.cli.tour.moves import move_regions
from flaredb.cli.tour.report import Part, TourReport
from flaredb.cli.tour.state import Tour, TourFailed
from flaredb.local.cluster import LocalCluster, StoreProcess
from flaredb.local.probe import Probe, ProbeFailed, RegionView, applied_index, asked_again
from flaredb.local.waiting import wait_until
from flaredb.model.notation import readable_key

BATCH_PUT_PAIRS = 500
BATCH_GET_KEYS = 1_000
KEYS_ON_EACH_SIDE = 3_000
REWRITTEN_KEYS = 1_000
FAILOVER_DEADLINE_S = 10.0
CATCH_UP_DEADLINE_S = 30.0

# Left out: these hundred thousand names are generated, from numbers (ideographs) or from sounds (Hangul).
_COMPUTED_NAMES = ("CJK UNIFIED IDEOGRAPH-", "HANGUL SYLLABLE ")


@dataclass(frozen=True, slots=True)
class Outage:
    """The killed store, and a region that it led."""

    store: StoreProcess
    region: RegionView
    killed_at_s: float
    applied: dict[int, int] = field(default_factory=dict)
    """The store's applied index of each region before it was killed."""


def run_tour(cluster: LocalCluster, start_took_s: float) -> int:
    """Run all parts on a serving cluster and return exit status 0. Errors: TourFailed for any mismatch."""

    report = TourReport(open_console(soft_wrap=True))
    plan = cluster.plan
    pds = f"PD {plan.pds[0].address}" if len(plan.pds) == 1 else f"{len(plan.pds)} PD members"
    start = Part("start", [f"{pds} and {len(plan.stores)} stores, each a process with its own RocksDB"])
    with (
        flaredb.connect(plan.pd_address, timeout=PATIENCE_S) as client,
        Probe(plan.pd_address) as probe,
        flaredb.open(plan.pd_address, timeout=PATIENCE_S) as db,
    ):
        report.console.print(f"FlareDB {__version__}: a tour of the database, while servers fail\n", highlight=False)
        report.add(start, start_took_s)
        tour = Tour(cluster, client, probe, report)
        _check_empty(list(client.scan(limit=1)) or list(db.scan(limit=1)))
        shop = Shop(db, report)
        shop.begin()
        load(tour)
        read_back(tour)
        scan_border(tour)
        show_regions(tour)
        if len(plan.stores) < 3:
            shop.go_on()
        else:
            outage = kill_leader(tour)
            go_on(tour, outage)
            shop.go_on()
            restart(tour, outage)
            move_regions(tour)
        if len(plan.pds) >= 3:
            kill_pd_leader(tour)
        verify(tour)
        with report.part("database") as part:
            part.say(shop.verify())
    conclude(tour)
    return 0


def _check_empty(rows: Sequence[tuple[bytes, bytes]]) -> None:
    if rows:
        raise TourFailed("the tour needs an empty cluster, but there is data already: choose a new --data-dir")


def load(tour: Tour) -> None:
    """Write the whole data set in batches. Errors: TourFailed if the cluster is not empty."""
    with tour.report.part("load") as part:
        _check_empty(list(tour.client.scan(limit=1)))
        tour.expected = unicode_names()
        pairs = list(tour.expected.items())
        batches = [dict(pairs[at : at + BATCH_PUT_PAIRS]) for at in range(0, len(pairs), BATCH_PUT_PAIRS)]
        for batch in tour.report.each(batches, "writing"):
            tour.client.put_many(batch)
        part.say(f"{len(pairs):,} names of Unicode characters written as raw data, in batches of {BATCH_PUT_PAIRS}")


def read_back(tour: Tour) -> None:
    """Read every key in batches and compare the values with the source."""
    with tour.report.part("read back") as part:
        _compare_all(tour, "reading")
        part.say(f"{len(tour.expected):,} values read in batches, all equal to Python's unicodedata")


def scan_border(tour: Tour) -> None:
    """Scan across the border between the first two regions and compare rows and order with the source."""
    with tour.report.part("scan") as part:
        keys = sorted(tour.expected)
        border = _regions(tour)[0].meta.end_key
        middle = sum(key < border for key in keys) if border else len(keys) // 2
        wanted = keys[max(0, middle - KEYS_ON_EACH_SIDE) : middle + KEYS_ON_EACH_SIDE]
        rows = list(tour.client.scan(wanted[0], wanted[-1] + b"\x00"))
        _compare(f"scan from {readable_key(wanted[0])}", rows, [(key, tour.expected[key]) for key in wanted])
        across = f"across the region border at {readable_key(border)}" if border else "in the only region"
        part.say(f"{len(rows):,} rows {across}, in order, none missing or twice")


def show_regions(tour: Tour) -> None:
    """Print regions, leaders and replicas."""
    regions = _regions(tour)
    counts = {region.id: sum(map(region.contains, tour.expected)) for region in regions}
    names = {store.store_id: store.child.name for store in tour.cluster.stores}
    tour.report.console.print()
    tour.report.console.print(regions_table(regions, counts, names))


def kill_leader(tour: Tour) -> Outage:
    """Kill the process that leads the last region."""
    with tour.report.part("kill") as part:
        regions = _regions(tour)
        region = _led(regions[-1])
        store = tour.cluster.store_of(region.leader_store_id)
        applied = {each.id: _applied_on(store, each.id) for each in regions}
        pid = store.child.pid
        store.child.kill()
        part.say(f"{store.child.name} (pid {pid}), leader of region {region.id}, ended by SIGKILL")
        return Outage(store, region, time.monotonic(), applied)


def go_on(tour: Tour, outage: Outage) -> None:
    """Write to and read from the region that lost its leader; measure the time until the first acknowledged write."""
    with tour.report.part("go on") as part:
        keys = [key for key in sorted(tour.expected) if outage.region.contains(key)]
        chosen = keys[:: max(1, len(keys) // REWRITTEN_KEYS)][:REWRITTEN_KEYS]
        refusals = _put_until_accepted(tour, chosen[0])
        pause_s = time.monotonic() - outage.killed_at_s
        for key in tour.report.each(chosen[1:], "writing"):
            _put_other_value(tour, key)
        got = tour.client.get_dict(chosen).items()
        _compare("read after the leader's end", sorted(got), [(key, tour.expected[key]) for key in chosen])
        heard = f"the client saw {refusals} error{'s' * (refusals > 1)}" if refusals else "the client saw no error"
        part.say(f"writes resumed {pause_s:.2f} s after the kill; {heard}")
        part.say(f"{len(chosen):,} keys of region {outage.region.id} rewritten and read with one store missing")


def restart(tour: Tour, outage: Outage) -> None:
    """Restart the killed store with its data and wait until it has applied the missed entries."""
    with tour.report.part("restart") as part:
        outage.store.child.start()
        tour.cluster.learn_store(outage.store)
        part.say(f"{outage.store.child.name} serves again on its old data (pid {outage.store.child.pid})")
        for region in _regions(tour):
            if any(peer.store_id == outage.store.store_id for peer in region.meta.peers):
                part.say(_wait_caught_up(tour, outage, region))


def kill_pd_leader(tour: Tour) -> None:
    """Kill the PD member that leads, and connect a new client, which needs PD."""
    with tour.report.part("kill PD") as part:
        leader = tour.cluster.pds[tour.cluster.pd_leader_number(FAILOVER_DEADLINE_S) - 1]
        began_s = time.monotonic()
        leader.child.kill()
        key = min(tour.expected)
        with flaredb.connect(tour.cluster.plan.pd_address, timeout=FAILOVER_DEADLINE_S) as client:
            _compare("read by a new client", [(key, client.get(key) or b"")], [(key, tour.expected[key])])
        took_s = time.monotonic() - began_s
        part.say(f"{leader.name}, which led PD, ended by SIGKILL; a new client read {took_s:.2f} s later")


def verify(tour: Tour) -> None:
    """Scan the whole key space and read every key again; compare the results with all acknowledged writes."""
    with tour.report.part("verify") as part:
        _compare("scan of all keys", list(tour.client.scan()), sorted(tour.expected.items()))
        _compare_all(tour, "verifying")
        part.say(f"{len(tour.expected):,} keys by scan and in batches: every acknowledged write is there, nothing else")


def conclude(tour: Tour) -> None:
    """Print a summary."""
    total_s = sum(took_s for _, took_s in tour.report.durations_s)
    survived = (
        "nothing was lost when a leader's process was killed and regions moved"
        if len(tour.cluster.stores) >= 3
        else "nothing was lost"
    )
    tour.report.console.print(
        f"\nVerified in {total_s:.1f} s: {len(tour.expected):,} keys equal their source; {survived}.", highlight=False
    )


def _put_until_accepted(tour: Tour, key: bytes) -> int:
    """Write a key until the client succeeds. Returns the number of errors before that.

    Repeating is safe, because the write is idempotent.
    """
    refusals = 0
    end_s = time.monotonic() + FAILOVER_DEADLINE_S
    while True:
        try:
            _put_other_value(tour, key)
            return refusals
        except flaredb.ClientError as error:
            refusals += 1
            if time.monotonic() >= end_s:
                raise TourFailed(
                    f"no write was accepted within {FAILOVER_DEADLINE_S:g} s of the kill: {error}"
                ) from error


def _put_other_value(tour: Tour, key: bytes) -> None:
    value = other_value(tour.expected[key])
    tour.client.put(key, value)
    tour.expected[key] = value


def _wait_caught_up(tour: Tour, outage: Outage, region: RegionView) -> str:
    """Wait until the restarted store has applied what the leader has, and describe its progress in a line.

    Errors: TourFailed if it takes too long.
    """
    store = outage.store
    target = asked_again(lambda: applied_index(_leader_status_address(tour, region.id), region.id), CATCH_UP_DEADLINE_S)
    last = 0

    def caught_up() -> bool:
        nonlocal last
        last = _applied_on(store, region.id)
        return last >= target

    if not wait_until(caught_up, CATCH_UP_DEADLINE_S):
        raise TourFailed(
            f"{store.child.name} has applied {last} of {target} entries of region {region.id} after "
            f"{CATCH_UP_DEADLINE_S:g} s; log: {store.child.log_path}"
        )
    before = outage.applied.get(region.id, 0)
    return f"region {region.id}: applied index {before} when killed, {last} now; its leader's was {target}"


def _regions(tour: Tour) -> list[RegionView]:
    """All regions, in spite of a PD that is slow or changes its leader."""
    return asked_again(tour.probe.regions, CATCH_UP_DEADLINE_S)


def _applied_on(store: StoreProcess, region_id: int) -> int:
    return asked_again(lambda: applied_index(store.ports.status_address, region_id), CATCH_UP_DEADLINE_S)


def _leader_status_address(tour: Tour, region_id: int) -> str:
    """Status address of the store that leads the region now. Errors: ProbeFailed if the region has no leader."""
    region = next(region for region in tour.probe.regions() if region.id == region_id)
    if not region.leader_store_id:
        raise ProbeFailed(f"region {region_id} has no leader")
    return tour.cluster.store_of(region.leader_store_id).ports.status_address


def _led(region: RegionView) -> RegionView:
    if not region.leader_store_id:
        raise TourFailed(f"region {region.id} has no leader; see the table above")
    return region


def _compare_all(tour: Tour, label: str) -> None:
    keys = list(tour.expected)
    for at in tour.report.each(range(0, len(keys), BATCH_GET_KEYS), label):
        some = keys[at : at + BATCH_GET_KEYS]
        got = tour.client.get_dict(some).items()
        wanted = [(key, tour.expected[key]) for key in sorted(some)]
        _compare(f"batch from {readable_key(some[0])}", sorted(got), wanted)


def _compare(what: str, got: Sequence[tuple[bytes, bytes]], expected: Sequence[tuple[bytes, bytes]]) -> None:
    """Raise TourFailed with the first difference, unless both have the same rows in the same order."""
    if list(got) == list(expected):
        return
    raise TourFailed(f"{what}: {first_difference(got, expected)}")


def first_difference(got: Sequence[tuple[bytes, bytes]], expected: Sequence[tuple[bytes, bytes]]) -> str:
    """Describe the first difference between two lists of rows."""
    values: Mapping[bytes, bytes] = dict(got)
    for key, value in expected:
        if key not in values:
            return f"{readable_key(key)} is missing ({len(got)} rows instead of {len(expected)})"
        if values[key] != value:
            return f"{readable_key(key)} has the value {values[key]!r}, written was {value!r}"
    extra = values.keys() - dict(expected).keys()
    if extra:
        return f"{readable_key(min(extra))} was never written ({len(got)} rows instead of {len(expected)})"
    return "the rows are right, but not in order or not once each"


def unicode_names() -> dict[bytes, bytes]:
    """About 34,000 pairs of name and character (UTF-8), sorted by name."""
    named = ((unicodedata.name(character, ""), character) for character in map(chr, range(sys.maxunicode + 1)))
    kept = [(name, character) for name, character in named if name and not name.startswith(_COMPUTED_NAMES)]
    return {name.encode(): character.encode() for name, character in sorted(kept)}


def other_value(value: bytes) -> bytes:
    """A new value for a key, different from the first one: "é U+00E9"."""
    return value + b" U+%04X" % ord(value.decode())
