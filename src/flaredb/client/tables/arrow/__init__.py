"""Tables to and from Apache Arrow. Its modules need the optional pyarrow, so they are imported only when used."""


def require_pyarrow() -> None:
    """Call this before a module of the package is imported. Errors: ImportError that says what to install."""
    try:
        import pyarrow
    except ModuleNotFoundError as error:
        raise ImportError("Arrow and Parquet need pyarrow: pip install pyarrow", name="pyarrow") from error
    if int(pyarrow.__version__.partition(".")[0]) < 21:
        raise ImportError(f"Arrow and Parquet need pyarrow 21 or later, not {pyarrow.__version__}", name="pyarrow")
