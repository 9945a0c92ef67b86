"""A database far larger than its stores' memory: ``python -m bench growth [--gib 20]``.

load       rows of 8 KiB that compress to half go into one store with 1 GiB of memory
restart    the store is killed, and started again until every tenant can be read
replicate  two machines are added, and every region gets three replicas
replace    a third is added, and the first is drained and switched off
verify     every row is read and compared

All the while, another client gets and puts single rows. The run fails if a row is wrong or, except during the restart,
if a call fails or a single one takes a second. If a step fails, the next ones still run. The servers' logs are kept.
"""

import argparse
import math
import multiprocessing
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from queue import Empty

from bench.harness.demo import await_true, pause
from bench.harness.flare_cluster import START_SECONDS_MAX, FlareCluster
from bench.harness.machine import describe_machine
from bench.harness.reporting import percentile, print_markdown
from bench.scaling import growth_rows as rows

import flaredb
from flaredb.model.limits import GIB

STORE_SETTINGS = {"memory-usage-limit": "1GiB"}
BULK_CLIENTS = 2
BATCH_BYTES = rows.BATCH_ROWS * rows.ROW_BYTES
DISK_FACTOR = 3.25
"""Four compressed copies, the files of snapshots, and what PD wants to stay free."""

SHOWN_CALL_S = 0.5
CALL_SECONDS_MAX = 1.0
SAMPLE_S = 5.0
PROGRESS_S = 60.0


def say(text: str) -> None:
    """Print at once, because a run is long."""
    print(time.strftime("%T"), text, flush=True)


@dataclass
class Step:
    """What was measured in one step. A call belongs to the step in which it ends."""

    name: str
    seconds: float = 0.0
    memory_mib: int = 0
    disk_mib: int = 0
    calls: list[rows.Call] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    """Other than those of single calls."""

    def has_passed(self) -> bool:
        """Calls may fail or wait while the only store restarts."""
        if self.name == "restart":
            return not self.failures and not any(rows.WRONG in call.failure for call in self.calls)
        return not self.failures and not any(call.failure or call.took_s >= CALL_SECONDS_MAX for call in self.calls)

    def figures(self) -> dict[str, object]:
        """Its row of the table."""
        took_ms = [call.took_s * 1000 for call in self.calls] or [0.0]
        return {
            "step": self.name,
            "took": f"{self.seconds:.1f} s",
            "peak memory of a store": f"{self.memory_mib} MiB",
            "peak disk of all": f"{self.disk_mib / 1024:.1f} GiB",
            "failures": len(self.failures) + sum(bool(call.failure) for call in self.calls),
            "single calls": len(self.calls),
            "median": f"{percentile(took_ms, 50):.1f} ms",
            "longest": f"{max(took_ms):.0f} ms",
        }


class Run:
    """The steps, their clients, and the threads that observe them."""

    def __init__(self, cluster: FlareCluster, gib: float, patience_s: float) -> None:
        self.steps: list[Step] = []
        self._cluster, self._patience_s = cluster, patience_s
        self._batches = math.ceil(gib * GIB / BATCH_BYTES)
        self._verified = 0
        self._step = Step("start")
        self._puts: list[rows.Call] = []
        spawn = multiprocessing.get_context("spawn")
        self._loaded, self._is_over, self._calls = spawn.RawValue("q"), spawn.RawValue("b"), spawn.Queue()
        self._pool = ProcessPoolExecutor(BULK_CLIENTS, spawn)
        shared = (cluster.url, self._loaded, self._is_over, self._calls)
        self._caller = spawn.Process(target=rows.call_singly, args=shared, daemon=True)
        self._caller.start()
        self._closed = threading.Event()
        self._collector, self._sampler = threading.Thread(target=self._collect), threading.Thread(target=self._observe)
        self._collector.start()
        self._sampler.start()

    def close(self) -> None:
        """End the clients and the threads."""
        self._closed.set()
        self._stop_caller()
        self._sampler.join()
        self._calls.close()
        self._pool.shutdown(cancel_futures=True)

    def measure(self, work: Callable[[], None]) -> None:
        """Run a step, and print its figures even if it fails."""
        step = self._step = Step(work.__name__)
        self.steps.append(step)
        began_s = time.monotonic()
        try:
            work()
        except (Exception, SystemExit) as error:
            self._note([f"the step has ended early: {error!r}"])
        finally:
            step.seconds = time.monotonic() - began_s
            self._sample()
            say(", ".join(f"{name} {figure}" for name, figure in step.figures().items()))

    # ------------------------------------------------ the steps

    def load(self) -> None:
        """Results come in order, so all batches below the count are there."""
        for failures in self._pool.map(partial(rows.load_batch, self._cluster.url), range(self._batches), chunksize=8):
            self._loaded.value += 1
            self._note(failures)

    def restart(self) -> None:
        """It lasts until the client of single rows is served again, too."""
        child, calls = self._cluster.children[0], self._step.calls
        child.kill()
        child.start()
        child.wait_ready(self._patience_s)
        with flaredb.open(self._cluster.url) as db:
            db.get_many(list(map(rows.single_key, range(rows.TENANTS))), timeout=self._patience_s)
        served_at_s = time.time()
        await_true(lambda: bool(calls) and calls[-1].began_at_s > served_at_s, START_SECONDS_MAX, "a single call")

    def replicate(self) -> None:
        """Two copies of all data. The setting comes first, or PD would move the only replicas for balance."""
        self._cluster.set(**{"max-replicas": 3})
        self._cluster.add_store()
        self._cluster.add_store()
        await_true(self._is_replicated, self._patience_s, "three replicas of each region")

    def replace(self) -> None:
        """One copy of all data."""
        self._cluster.add_store()
        drain = [sys.executable, "-m", "flaredb", "ctl", "--pd", self._cluster.url, "machine", "drain", "host-1"]
        drain += ["--timeout", str(self._patience_s)]
        with (self._cluster.directory / "drain.log").open("w") as log:
            subprocess.run(drain, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=True)
        self._sample()
        first = self._cluster.stores[0]
        first.child.kill()
        if any(first.store_id in region.store_ids for region in self._cluster.pd.regions()):
            self._note(["the drained machine still has replicas"])

    def verify(self) -> None:
        """The loaded rows, and then those of the single puts."""
        url, tenants = self._cluster.url, range(rows.TENANTS)
        for failures in self._pool.map(partial(rows.verify_tenant, url, self._loaded.value), tenants):
            self._verified += 1
            self._note(failures)
        self._stop_caller()
        if self._caller.exitcode:
            self._note([f"the client of single rows has ended with status {self._caller.exitcode}"])
        for failures in self._pool.map(partial(rows.verify_puts, url, self._puts), tenants, chunksize=32):
            self._note(failures)
        say(f"compared {self._loaded.value * rows.BATCH_ROWS:,} loaded rows and {len(self._puts):,} single puts")

    def _is_replicated(self) -> bool:
        pause(0.5)
        self._cluster.local.check_running()
        with suppress(flaredb.FlareDBError):
            return all([peer.role for peer in each.peers] == ["Voter"] * 3 for each in self._cluster.pd.regions())
        return False

    # ------------------------------------------------ observing

    def _note(self, failures: Iterable[str]) -> None:
        for failure in failures:
            self._step.failures.append(failure)
            say(f"  {failure}")

    def _stop_caller(self) -> None:
        self._is_over.value = True
        self._collector.join()

    def _collect(self) -> None:
        while self._caller.is_alive() or not self._calls.empty():
            with suppress(Empty):
                call = self._calls.get(timeout=0.2)
                self._step.calls.append(call)
                if call.kind == "put":
                    self._puts.append(call)
                if call.failure or call.took_s > SHOWN_CALL_S:
                    at = time.strftime("%T", time.localtime(call.began_at_s)) + f".{int(call.began_at_s % 1 * 1000):03}"
                    say(f"  a {call.kind} at {at} took {call.took_s:.2f} s {call.failure}")

    def _observe(self) -> None:
        due_s = time.monotonic() + PROGRESS_S
        while not self._closed.wait(SAMPLE_S):
            self._sample()
            if time.monotonic() >= due_s:
                due_s += PROGRESS_S
                with suppress(flaredb.FlareDBError):
                    self._show_progress()

    def _sample(self) -> None:
        step = self._step
        memory_mib, disk_mib = self._cluster.take_peak_memory_mib(), sum(self._cluster.disk_mib())
        step.memory_mib, step.disk_mib = max(step.memory_mib, memory_mib), max(step.disk_mib, disk_mib)

    def _show_progress(self) -> None:
        cluster, regions = self._cluster, self._cluster.pd.regions()
        voters = [peer.store_id for region in regions for peer in region.peers if peer.role == "Voter"]
        say(
            f"  {self._step.name}: {self._loaded.value * BATCH_BYTES / GIB:.1f} GiB loaded, "
            f"{self._verified / rows.TENANTS:.0%} verified; regions {[region.size_mib for region in regions]} MiB, "
            f"voters {[voters.count(store.store_id) for store in cluster.stores]}, disk {cluster.disk_mib()} MiB"
        )


def main(argv: list[str] | None = None) -> None:
    """Errors: SystemExit if the disk is too small, or a step has not passed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gib", type=float, default=20.0, help="the size of all values, before compression")
    parser.add_argument("--patience", type=float, default=3600.0, help="seconds that a step waits for the cluster")
    parser.add_argument("--data-dir", default=tempfile.gettempdir(), help="a directory on the disk to measure")
    options = parser.parse_args(argv)
    if not options.gib > 0 or not Path(options.data_dir).is_dir():
        parser.error("--gib must be positive, and --data-dir must exist")
    free_gib, needed_gib = shutil.disk_usage(options.data_dir).free / GIB, DISK_FACTOR * options.gib
    if free_gib < needed_gib:
        raise SystemExit(f"{options.data_dir} has {free_gib:.1f} GiB free, and this run needs {needed_gib:.1f}")
    directory = Path(tempfile.mkdtemp(prefix="flaredb-growth-", dir=options.data_dir))
    say(f"{options.gib:g} GiB, logs in {directory}, {describe_machine(directory)}")
    on_term = signal.signal(signal.SIGTERM, signal.default_int_handler)  # or all data would stay
    try:
        with (
            FlareCluster(directory, stores=1, hosts=4, has_defaults=True, config=STORE_SETTINGS) as cluster,
            closing(Run(cluster, options.gib, options.patience)) as run,
        ):
            for work in (run.load, run.restart, run.replicate, run.replace, run.verify):
                run.measure(work)
            print_markdown(step.figures() for step in run.steps)
            took = {step.name: "failed" if step.failures else f"{step.seconds:.1f} s" for step in run.steps}
            say(f"time to restart: {took['restart']}; to replace a machine: {took['replace']}")
    finally:
        signal.signal(signal.SIGTERM, on_term)
        for data in filter(Path.is_dir, directory.iterdir()):
            shutil.rmtree(data)
    if failed := [step.name for step in run.steps if not step.has_passed()]:
        raise SystemExit(f"not passed: {', '.join(failed)}")
