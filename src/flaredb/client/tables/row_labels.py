"""Tells whether the index of a frame of pandas holds data, if it has no name."""

from __future__ import annotations

import math
import re
from typing import Any

UNNAMED_INDEX = re.compile(r"__index_level_\d+__")
"""The columns in which pandas keeps such an index."""


def are_row_numbers(labels: list[Any], rows: float = math.inf) -> bool:
    """Whether these labels could number the rows of a frame that has, or once had, so many."""
    return all(type(each) is int and 0 <= each < rows for each in labels)
