"""With 48 stores, what concerns a machine is said once, and what concerns one store is still seen."""

import io
from dataclasses import replace
from itertools import product

import pytest
from rich.console import Console

from flaredb.cli.status.view import lines as sentences
from flaredb.cli.status.view import store_table
from flaredb.cli.top.frame import frame, store_rows
from flaredb.status.facts import Reach, WrongClock
from flaredb.status.json_view import json_of_view, json_view
from flaredb.status.verdict import Level, judge
from tests.cli.top.test_frame import QUIET, lines, view
from tests.status.cluster_facts import cluster, region, store

GIB = 1 << 30
M2 = range(2, 49, 4)
RATES = dict.fromkeys(range(1, 49), QUIET) | {47: replace(QUIET, cpu_share=0.97)}


def many(machines=4):
    """Store n is on machine n modulo ``machines``, which has one disk."""
    disk = {"capacity_bytes": 100 * GIB, "available_bytes": 60 * GIB, "disk_id": "d"}
    stores = (store(n, address=f"127.0.0.1:{20100 + n}", host=f"m{n % machines}", **disk) for n in range(1, 49))
    return cluster(tuple(stores), tuple(region(n, n, n % 48 + 1, (n + 1) % 48 + 1) for n in range(1, 49)))


def changed(facts, ids, **changes):
    return replace(facts, stores=tuple(replace(at, **changes) if at.id in ids else at for at in facts.stores))


def said(facts):
    return "\n".join(text for text, _ in sentences(judge(facts)))


def listed(facts):
    table = store_table(facts, judge(facts), True)
    return [row[0] for row in table.rows]


TROUBLES = [
    {"reach": Reach.GONE},
    {"state": "Down"},
    {"state": "Offline"},
    {"is_full": True},
    {"is_slow": True},
    {"is_slow": True, "has_slow_links": True},
    {"is_busy": True},
    {"repeated_exits": 4},
    {"refused_copy": "h:1"},
    {"stuck_regions": frozenset({99})},
    {"space": "low", "available_bytes": 15 * GIB},
]


@pytest.mark.thorough
@pytest.mark.parametrize("trouble", TROUBLES, ids=str)
def test_a_machine_is_one_finding_and_a_single_store_is_seen(trouble):
    whole, single = changed(many(), M2, **trouble), changed(many(), [46], **trouble)
    assert "the 12 stores of machine m2" in said(whole).lower()
    assert "store 46" in said(single).lower()
    assert len(said(whole)) < len(said(single)) + 150
    assert listed(whole) == ["all 12"] * 4
    assert listed(single) == [*["all 12"] * 3, "46", "all 12"]


def test_parts_of_machines_are_not_called_machines():
    assert "store 7 and the 12 stores of machine m2 are down" in said(changed(many(), [7, *M2], state="Down"))
    assert "stores 2 and 6 of machine m2 are down" in said(changed(many(), [2, 6], state="Down"))


def test_a_machine_has_one_clock():
    facts = replace(many(), wrong_clocks=tuple(WrongClock(f"store {n}", 60) for n in M2))
    assert "Degraded: the clock of the 12 stores of machine m2 is 60 s ahead; every" in said(facts)


def test_a_name_in_a_command_is_quoted():
    facts = replace(changed(many(), M2, state="Down", host="a; b"), regions=(region(1, 1, 3, 4),))
    (note,) = judge(facts).notes
    assert note.endswith("flaredb ctl machine drain 'a; b'.")


@pytest.mark.parametrize(("ids", "disk_id", "disks"), [((), "", 1), ([2, 6], "e", 2), (M2, "", 1), ([2], "", 1)])
def test_each_disk_counts_once(ids, disk_id, disks):
    facts = changed(many(), ids, disk_id=disk_id)
    machine = json_view(facts, judge(facts))["machines"][2]
    assert (machine["available_bytes"], machine["capacity_bytes"]) == (disks * 60 * GIB, disks * 100 * GIB)


@pytest.mark.thorough
def test_scripts_get_every_store():
    stores = store_table(many(), judge(many()), False)
    assert [row[0] for row in stores.rows] == [str(n) for n in range(1, 49)]
    shown = view(many(), rates=RATES)
    assert [row[-2] for row in store_rows(shown).rows] == ["m1", "m2", "m3", "m0"] * 12
    console = Console(width=160, file=io.StringIO())
    console.print(frame(shown, "id", 1_000, 160, is_terminal=False))
    assert console.file.getvalue().split().count("Up") == 48
    busy = json_of_view(shown)["machines"][3]
    assert (busy["outlier_ids"], busy["rates"]["cpu_share"], busy["rates"]["writes_per_s"]) == ([47], 0.97, 6_000)


@pytest.mark.thorough
@pytest.mark.parametrize("machines", [1, 4, 24, 48])
@pytest.mark.parametrize("sort", ["id", "writes"])
def test_top_shows_the_sick_and_the_busy_store_on_a_small_screen(machines, sort):
    found = lines(view(changed(many(machines), [46], is_slow=True), 300, rates=RATES), sort, 24, 80)
    assert len(found) <= 24
    rows = {line.split()[0]: line for line in found if line.startswith(" ")}
    assert "slow disk" in rows["46"]
    assert "97%" in rows["47"]


def test_a_label_is_plain_text_and_leaves_room_for_the_figures():
    found = lines(view(changed(many(), M2, host="[/b]" + "x" * 900 + "-7"), rates=RATES), width=80)
    assert any("[/b]x" in line and "x-7" in line and "6,000" in line for line in found)


@pytest.mark.thorough
def test_a_healthy_cluster_of_three_replicas_survives_a_failure():
    sets = [frozenset(), frozenset({1}), frozenset({4})]
    levels = set()
    for voters, before, down, pending in product([(2, 3, 4), (2, 3, 4, 1)], [(), (2, 3), (1, 2, 3)], sets, sets):
        one = region(1, *voters, voters_before=before, down=down, pending=pending)
        verdict = judge(replace(many(), regions=(one,)))
        assert (verdict.level is Level.HEALTHY) == (verdict.survives == 1), one
        levels.add(verdict.level)
    assert Level.HEALTHY in levels
