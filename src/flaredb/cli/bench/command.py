"""``flaredb bench``."""

import asyncio
import signal
import sys
from typing import TYPE_CHECKING, Any

import click

from flaredb.cli.exits import EXIT_DONE, EXIT_FAILURE
from flaredb.cli.grammar import RootCommand, Session, data_option, pass_session
from flaredb.cli.guard import naming_timeout_option
from flaredb.cli.terminal import echo, rewrite_line

if TYPE_CHECKING:
    from flaredb.aio import Client, Database
    from flaredb.cli.bench.load import Load, Results, Second

CLEAN = "clean"
EXIT_INTERRUPTED = 130
KEYS_MAX = 10**12


@click.command(cls=RootCommand, short_help="measure the speed of a cluster")
@click.argument("workload", type=click.Choice(["put", "get", "mixed", "scan", CLEAN]))
@click.option("--concurrency", type=click.IntRange(1, 100_000), metavar="N", help="callers at a time  [default: 64]")
@click.option("--rate", type=click.FloatRange(min=0, min_open=True), metavar="N", help="calls per second (open loop)")
@click.option("--keys", type=click.IntRange(1, KEYS_MAX), default=10_000, show_default=True, metavar="N")
@click.option("--value-bytes", type=click.IntRange(0), default=128, show_default=True, metavar="N")
@click.option("--seconds", type=click.FloatRange(min=0, min_open=True), default=10.0, show_default=True, metavar="S")
@click.option("--warm-up", "warm_up_s", type=click.FloatRange(min=0), default=2.0, show_default=True, metavar="S")
@click.option("--read-percent", type=click.FloatRange(0, 100), metavar="P", help="gets in mixed  [default: 50]")
@click.option("--scan-rows", type=click.IntRange(1), metavar="N", help="rows of each scan  [default: 100]")
@click.option("--timeout", type=click.FloatRange(min=0, min_open=True), default=5.0, show_default=True, metavar="S")
@click.option("--name", default="default", show_default=True, help="its keys are below flaredb-bench/NAME/")
@click.option("--seed", type=int, default=1, show_default=True, help="seed for keys and values")
@click.option("--cleanup", is_flag=True, help="delete what was written, at the end")
@data_option
@pass_session
def bench(session: Session, /, workload: str, name: str, timeout: float, cleanup: bool, **numbers: Any) -> int:
    """Measure the speed of the database or of raw data.

    The workloads are put, get, mixed (gets and puts) and scan; clean deletes the keys that earlier runs have left.

    Without --rate, each of --concurrency callers sends its next call when the last one is answered (closed loop). With
    --rate, calls are due at fixed times, and latencies count from those times (open loop). --concurrency then limits
    the calls in flight, by default to 1024.

    Only keys below flaredb-bench/NAME/ are written or deleted. get, mixed and scan write all --keys first. The exit
    status is 1 if any call failed or could not be sent in time.
    """
    given = {option: value for option, value in numbers.items() if value is not None}
    if "read_percent" in given and workload != "mixed":
        raise click.UsageError(f"--read-percent is for mixed, not for {workload}")
    if "scan_rows" in given and workload != "scan":
        raise click.UsageError(f"--scan-rows is for scan, not for {workload}")
    if not name or not name.isprintable() or "/" in name:
        raise click.UsageError(f'--name "{name}" cannot be part of a key: write letters and digits')
    from flaredb.cli.bench.load import CLOSED_CONCURRENCY, OPEN_CONCURRENCY, Load

    given.setdefault("concurrency", OPEN_CONCURRENCY if "rate" in given else CLOSED_CONCURRENCY)
    load = Load(workload, name=name, is_database=session.uses_database, **given)
    with naming_timeout_option():
        return _run_loop(_bench(session, load, timeout, cleanup))


def _run_loop(work: object) -> int:
    runner: object = asyncio.run
    try:
        import uvloop

        runner = uvloop.run
    except ImportError:
        pass
    return runner(work)  # type: ignore[operator,no-any-return]


async def _bench(session: Session, load: Load, timeout: float, cleanup: bool) -> int:
    from flaredb.aio import Database, connect
    from flaredb.cli.bench.run import clean
    from flaredb.cli.kv.calls import unreachable

    async with connect(session.addresses, timeout=timeout) as client:
        db = Database(client) if load.is_database else client
        try:
            await db.get(load.prefix)
        except ConnectionError as error:
            raise unreachable(session.addresses, error) from error
        if load.workload == CLEAN:
            rows = await clean(db, load.prefix)
            session.show(
                {"deleted": rows, "prefix": load.prefix.decode()}, f"{rows:,} keys below {load.prefix!r} deleted"
            )
            return EXIT_DONE
        if load.needs_rows:
            await _fill(db, load)
        results, was_broken_off = await _measure(db, load)
        _show(session, load, results)
        if cleanup:
            rows = await clean(db, load.prefix)
            _tell(f"{rows:,} keys below {load.prefix!r} deleted")
        else:
            _tell(f"its keys stay below {load.prefix!r}; {_clean_command(session, load)} deletes them")
    if was_broken_off:
        return EXIT_INTERRUPTED
    return EXIT_FAILURE if results.failed or results.unsent or not results.done else EXIT_DONE


async def _fill(db: Client | Database, load: Load) -> None:
    from flaredb.cli.bench.run import fill

    watched = sys.stderr.isatty()

    def told(written: int) -> None:
        if watched:
            rewrite_line(f"writing {load.keys:,} keys: {100 * written // load.keys} %")

    await fill(db, load, told)
    written = f"{load.keys:,} keys of {load.value_bytes:,} B are written"
    rewrite_line(written, is_last=True) if watched else _tell(written)


async def _measure(db: Client | Database, load: Load) -> tuple[Results, bool]:
    from flaredb.cli.bench.report import describe, second_line
    from flaredb.cli.bench.run import Runner

    watched = sys.stderr.isatty()
    _tell(describe(load))

    def tell(number: int, second: Second) -> None:
        if watched:
            echo(second_line(number, second), err=True)

    runner = Runner(db, load, tell)
    running = asyncio.ensure_future(runner.run())
    asyncio.get_running_loop().add_signal_handler(signal.SIGINT, running.cancel)
    try:
        await running
    except asyncio.CancelledError:
        return runner.results, True
    finally:
        asyncio.get_running_loop().remove_signal_handler(signal.SIGINT)
    return runner.results, False


def _show(session: Session, load: Load, results: Results) -> None:
    from flaredb.cli.bench.report import remarks, result_json, result_table

    table = result_table(results)
    if sys.stderr.isatty():
        echo(err=True)
    session.show(result_json(load, results), table)
    for text, is_bad in remarks(load, results):
        if is_bad or sys.stderr.isatty():
            _tell(text)


def _tell(text: str) -> None:
    """Print a remark on standard error; standard output has the result only."""
    echo(text, err=True)


def _clean_command(session: Session, load: Load) -> str:
    name = "" if load.name == "default" else f" --name {load.name}"
    return f"flaredb bench clean{name}" + (f" --data {session.data}" if session.data else "")
