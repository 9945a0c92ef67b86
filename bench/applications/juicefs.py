"""JuiceFS creating empty files, with its metadata in FlareDB and in etcd: ``python -m bench juicefs``.

It runs `juicefs mdtest`, which needs no FUSE, against three stores with default settings and against three members of
etcd, in turns. Figures are the medians of the rounds. Without `juicefs` on the PATH, or without etcd, it measures
nothing.
"""

from __future__ import annotations

import argparse
import re
import shutil
import statistics
import subprocess
import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from uuid import uuid4

from bench.harness.etcd_cluster import EtcdCluster, etcd_binary
from bench.harness.flare_cluster import FlareCluster
from bench.harness.reporting import Table, in_turns, median_ratio

RUN_SECONDS_MAX = 300


def juicefs(*words: str) -> str:
    """Run a command, and return its log. Errors: SystemExit with that log."""
    ended = subprocess.run(
        ["juicefs", "--no-agent", *words], capture_output=True, text=True, timeout=RUN_SECONDS_MAX, check=False
    )
    if ended.returncode:
        raise SystemExit(f"juicefs {words[0]} failed:\n{ended.stderr}")
    return ended.stderr


def files_per_s(url: str, threads: int, files: int) -> float:
    """Create about so many files in a new folder and its three subfolders."""
    sizes = ["--threads", str(threads), "--depth", "1", "--dirs", "3", "--files", str(max(files // threads // 4, 1))]
    log = juicefs("mdtest", "--no-bgjob", *sizes, url, f"/{uuid4().hex}")
    found = re.search(r"([\d.]+) files/s", log)
    if found is None:
        raise SystemExit(f"juicefs mdtest printed no rate:\n{log}")
    return float(found[1])


def main(argv: list[str] | None = None) -> None:
    """Print a line for each number of threads."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--threads", type=int, nargs="+", default=[1, 8])
    parser.add_argument("--files", type=int, default=1_000, help="in each run")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args(argv)
    binary = etcd_binary()
    if binary is None or shutil.which("juicefs") is None:
        print(f"skipped: {'etcd is not installed' if binary is None else 'juicefs is not on the PATH'}")
        return
    with ExitStack() as open_:
        directory = Path(open_.enter_context(tempfile.TemporaryDirectory()))
        etcd = open_.enter_context(EtcdCluster(directory / "etcd", binary))
        cluster = open_.enter_context(FlareCluster(has_defaults=True))
        urls = [f"tikv://{cluster.pd_address}/bench", f"etcd://{etcd.leader_address}/bench"]
        for number, url in enumerate(urls):
            juicefs("format", "--storage", "file", "--bucket", f"{directory}/objects-{number}/", url, "bench")
        table = Table("threads:<8", "FlareDB files/s:>16,.0f", "etcd files/s:>14,.0f", "ratio:>7.2f")
        table.print_head()
        for threads in arguments.threads:
            runs = in_turns(urls, arguments.rounds, partial(files_per_s, threads=threads, files=arguments.files))
            ours, theirs = runs.values()
            table.print_row(threads, statistics.median(ours), statistics.median(theirs), median_ratio(ours, theirs))


if __name__ == "__main__":
    main()
