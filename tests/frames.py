"""The libraries for data frames, imported at their first use so that collecting the tests stays quick."""

import importlib


class _Lazy:
    def __init__(self, name):
        self._name = name

    def __getattr__(self, name):
        if name.startswith(("_", "pytest", "is_hypothesis")):  # what pytest asks of each global of a test module
            raise AttributeError(name)
        return getattr(importlib.import_module(self._name), name)


np, pa, pq, ds, pd, pl = map(_Lazy, ("numpy", "pyarrow", "pyarrow.parquet", "pyarrow.dataset", "pandas", "polars"))


def duck():
    """A connection to DuckDB that downloads no extension."""
    return _Lazy("duckdb").connect(config={"autoinstall_known_extensions": False, "threads": 1})
