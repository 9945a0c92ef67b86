"""Tables to and from Apache Arrow. This package needs the optional pyarrow, so it is imported only when it is used."""

try:
    import pyarrow
except ModuleNotFoundError as error:
    raise ImportError("Arrow and Parquet need pyarrow: pip install pyarrow", name="pyarrow") from error

if int(pyarrow.__version__.partition(".")[0]) < 21:
    raise ImportError(f"Arrow and Parquet need pyarrow 21 or later, not {pyarrow.__version__}", name="pyarrow")
