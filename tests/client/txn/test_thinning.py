"""A client keeps back only what a store would refuse, and sends all of it once the store has room."""

import random

import pytest

from flaredb.client.txn.thinning import AGAIN_MS, FORGOTTEN_MS, Thinning


def flooded(rng, places_per_call, calls=3_000):
    """The store has so many places for each call that the program makes. Returns what it has got and admitted."""
    sent, places, admitted, answered = [], 0.0, 0, 0
    thinning = Thinning(lambda request, _: sent.append(request))
    for call in range(calls):
        thinning.offer(call, 0)
        places = min(places + places_per_call * rng.uniform(0.5, 1.5), 8)
        while len(sent) - answered > 2:
            thinning.note_answered(has_place := places >= 1, 0)
            places, admitted, answered = places - has_place, admitted + has_place, answered + 1
    return thinning, sent, admitted


@pytest.mark.parametrize("seed", range(10))
def test_a_store_that_admits_most_calls_gets_all(seed):
    rng = random.Random(seed)
    thinning, sent, _ = flooded(rng, rng.uniform(0.65, 2))
    assert (len(sent), thinning.spared) == (3_000, {})


@pytest.mark.parametrize("seed", range(10))
def test_a_flooded_store_gets_two_calls_for_each_place(seed):
    rng = random.Random(seed)
    _, sent, admitted = flooded(rng, places_per_call := rng.uniform(0.1, 0.4))
    assert admitted >= 0.95 * 3_000 * places_per_call
    assert len(sent) <= 2.3 * admitted


def test_each_call_is_sent_once_when_the_flood_is_over():
    thinning, sent, _ = flooded(random.Random(1), 0.1)
    thinning.tick(FORGOTTEN_MS)
    assert (sorted(sent), thinning.spared) == (list(range(3_000)), {})


def test_the_newest_call_is_sent_if_no_other_could_bring_news():
    thinning, sent, _ = flooded(random.Random(1), 0.1)
    before, newest = len(sent), max(thinning.spared)
    thinning.tick(1)
    assert sent[before:] == []
    thinning.note_answered(False, 1)
    thinning.note_answered(False, 1)
    thinning.tick(2)
    assert sent[before:] == [newest]


def test_patient_calls_are_offered_again():
    thinning, sent, _ = flooded(random.Random(1), 0.1)
    before = len(sent)
    thinning.tick(AGAIN_MS)
    assert len(sent) > before
    assert set(thinning.spared.values()) == {2 * AGAIN_MS}
