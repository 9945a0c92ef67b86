"""NumPy's scalars as Python's own values, without importing NumPy."""

import sys
from typing import Any


def python_scalar(value: Any) -> Any:
    """The equal Python value for a scalar of NumPy. Other values, and scalars without one, are returned as they are."""
    if not isinstance(value, getattr(sys.modules.get("numpy"), "generic", ())):
        return value
    scalar: Any = value
    if scalar.dtype.kind not in "mM":
        item = scalar.item()
        return value if type(item) is type(value) else item
    if isinstance(item := scalar.item(), int):  # a unit that Python lacks, such as nanoseconds
        coarse = scalar.astype(f"{scalar.dtype.kind}8[us]")
        item = coarse.item() if coarse.astype(scalar.dtype) == scalar else None
    return value if item is None or isinstance(item, int) else item
