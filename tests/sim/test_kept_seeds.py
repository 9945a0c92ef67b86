"""Each bug that a seed once found has a test of its own."""

import ast
from pathlib import Path

import pytest

from tests.sim.kept_seeds import KEPT_SEEDS, KeptSeed

REPOSITORY = Path(__file__).parents[2]


@pytest.mark.parametrize("kept", KEPT_SEEDS, ids=lambda kept: str(kept.seed))
def test_what_it_found_has_a_test_of_its_own(kept: KeptSeed) -> None:
    path, name = kept.replayed_by.split("::")
    tree = ast.parse((REPOSITORY / path).read_text(encoding="utf-8"))
    assert name in [node.name for node in tree.body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]


def test_no_seed_is_listed_twice() -> None:
    assert len({(kept.seed, kept.seconds) for kept in KEPT_SEEDS}) == len(KEPT_SEEDS)
