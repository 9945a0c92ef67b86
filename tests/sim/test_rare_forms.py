"""Runs with forms of stored data that the workloads would not make by themselves."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from flaredb.sim.options import draw_plans
from flaredb.sim.run import run
from flaredb.store.ranges import split
from flaredb.txn import range_changes
from flaredb.wire.entries import SPLIT_BEHIND_ENCODED, decode_entry

from .range_mutants import EVERYTHING

pytestmark = pytest.mark.thorough


def spy(monkeypatch, module, name):
    monkeypatch.setattr(module, name, made := Mock(wraps=getattr(module, name)))
    return made


def test_some_ordinary_seeds_have_them():
    seeds = [draw_plans(seed) for seed in range(200)]
    assert 20 <= sum(each.raw_bounds for each in seeds) <= 60
    assert 10 <= sum(bool(each.listed_spans_ms) for each in seeds) <= 40


def test_a_run_splits_behind_encoded_keys_and_turns_listed_range_records_into_fragments(monkeypatch):
    splits = spy(monkeypatch, split, "encode_split")
    listed, fragmented = (spy(monkeypatch, range_changes, name) for name in ("committed_in_list", "_committed"))
    options = EVERYTHING(draw_plans(1, 3).without_scenarios())
    options.faults.split_ms = 200
    report = run(replace(options, regions_max=40, raw_bounds=True, listed_spans_ms=2_000))
    assert not report.failure, report.summary()
    kinds = {decode_entry(splits(*call.args))[0] for call in list(splits.call_args_list)}
    assert (SPLIT_BEHIND_ENCODED in kinds, listed.called, fragmented.called) == (True, True, True)
