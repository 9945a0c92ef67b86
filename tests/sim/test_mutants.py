"""The simulator finds known bugs within a few seeds when they are inserted again."""

from dataclasses import replace

import pytest

from flaredb.sim.run import run

from .add_mutants import ADD_MUTANTS
from .application_mutants import APPLICATION_MUTANTS
from .backup_mutants import BACKUP_MUTANTS
from .clock_mutants import CLOCK_MUTANTS
from .conditional_mutants import CONDITIONAL_MUTANTS
from .database_mutants import DATABASE_MUTANTS
from .expiry_mutants import EXPIRY_MUTANTS
from .follower_mutants import FOLLOWER_MUTANTS
from .frequent_bugs import FREQUENT, SHORT_RUNS, short_run
from .index_mutants import INDEX_MUTANTS
from .link_mutants import LINK_MUTANTS
from .merge_mutants import MERGE_MUTANTS
from .mutants import MUTANTS, Mutant
from .range_mutants import RANGE_MUTANTS
from .txn_mutants import TXN_MUTANTS
from .watch_mutants import WATCH_MUTANTS

ALL = MUTANTS + TXN_MUTANTS + BACKUP_MUTANTS + EXPIRY_MUTANTS + CLOCK_MUTANTS + MERGE_MUTANTS + LINK_MUTANTS
ALL += DATABASE_MUTANTS + WATCH_MUTANTS + ADD_MUTANTS + RANGE_MUTANTS + CONDITIONAL_MUTANTS
ALL += INDEX_MUTANTS + APPLICATION_MUTANTS + FOLLOWER_MUTANTS
CONTROL_SECONDS = 10
"""The longest run without the bug."""

QUICK = set(FREQUENT) - {
    "a leader that does not note a follower's gets",
    "a condition beside a commit under way",
    "a split whose states come apart",
    "a read ahead of PD with a false signature",
    "a change of members applied twice",
}
"""The others need many short runs, or long ones."""


def _parameter(mutant: Mutant, *marks: pytest.MarkDecorator) -> object:
    return pytest.param(mutant, id=mutant.name, marks=[pytest.mark.soak] if mutant.is_slow else marks)


@pytest.mark.parametrize(
    "mutant",
    [_parameter(each, pytest.mark.thorough if each.name in QUICK else pytest.mark.nightly) for each in ALL],
)
def test_a_known_bug_is_found(mutant: Mutant) -> None:
    def is_expected(failure: str) -> bool:
        return bool(failure) and any(part in failure for part in mutant.told.split("|"))

    with mutant.installed():
        for later in range(SHORT_RUNS if mutant.name in FREQUENT else 0):
            if is_expected(run(short_run(mutant, later)).failure):
                return
        for seed in range(mutant.first_seed, mutant.first_seed + mutant.seeds):
            failure = run(mutant.options(seed)).failure
            if failure:
                print(f"{mutant.name}: found by seed {seed}")
                assert is_expected(failure), failure
                return
    raise AssertionError(f"{mutant.seeds} seeds found nothing")


def _one_of_each_shape() -> list[object]:
    """A bug for each way to change the options of a run."""
    by_shape = {}
    for mutant in ALL:
        by_shape.setdefault((mutant.shape, mutant.setup), mutant)
    return [_parameter(mutant) for mutant in by_shape.values()]


@pytest.mark.soak
@pytest.mark.parametrize("mutant", _one_of_each_shape())
def test_without_the_bug_the_same_options_pass(mutant: Mutant) -> None:
    """This shows that the violation comes from the bug, not from the options of the run."""
    with mutant.installed(with_bug=False):
        report = run(replace(mutant.options(mutant.first_seed), seconds=min(mutant.seconds, CONTROL_SECONDS)))
    assert not report.failure, report.summary()


@pytest.mark.nightly
@pytest.mark.parametrize(
    "mutant",
    list(
        {
            (each.shape, each.setup, FREQUENT[each.name]): _parameter(each) for each in ALL if each.name in FREQUENT
        }.values()
    ),
)
def test_without_the_bug_the_short_run_passes(mutant: Mutant) -> None:
    with mutant.installed(with_bug=False):
        report = run(short_run(mutant))
    assert not report.failure, report.summary()


def test_every_known_bug_can_be_inserted() -> None:
    """Bugs replace functions by name. This quick test fails if one of those functions was renamed."""
    for mutant in ALL:
        with mutant.installed():
            pass


def test_there_are_at_least_twenty() -> None:
    assert len({mutant.name for mutant in ALL}) == len(ALL) >= 32
    assert not FREQUENT.keys() - {mutant.name for mutant in ALL}
