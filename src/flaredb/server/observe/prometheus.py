"""Renders metrics as Prometheus text (exposition format 0.0.4).

Written without a library: rendering a few hundred lines takes under a millisecond, and there is nothing to import.
"""

import os
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cache

from flaredb import __version__
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.observe.counters import DURATION_BOUNDS_SECONDS, Histogram

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

Sample = tuple[dict[str, str], float]
Metric = tuple[str, str, str, list[Sample]]
"""name, kind (counter, gauge, histogram), help, samples. A histogram's samples carry the suffix in label ``__name``."""

_BOUND_NAMES = (*(f"{bound:.9g}" for bound in DURATION_BOUNDS_SECONDS), "+Inf")


def render_metrics(metrics: Iterable[Metric]) -> str:
    """Render metrics in the given order. Metrics without samples are left out."""
    lines: list[str] = []
    for name, kind, text, samples in metrics:
        if not samples:
            continue
        lines.append(f"# HELP {name} {text}")
        lines.append(f"# TYPE {name} {kind}")
        for labels, value in samples:
            suffix = labels.get("__name", "")
            shown = ",".join(f'{key}="{_escape(item)}"' for key, item in labels.items() if key != "__name")
            lines.append(f"{name}{suffix}{{{shown}}} {value!r}" if shown else f"{name}{suffix} {value!r}")
    return "\n".join(lines) + "\n"


def counter(name: str, text: str, values: Mapping[str, float], label: str = "type") -> Metric:
    """Make a counter with one label. ``values`` is keyed by that label."""
    return name, "counter", text, [({label: str(of)}, value) for of, value in values.items()]


def gauge(name: str, text: str, values: Mapping[str, float], label: str = "type") -> Metric:
    """Make a gauge with one label. ``values`` is keyed by that label."""
    return name, "gauge", text, [({label: str(of)}, value) for of, value in values.items()]


def plain(name: str, kind: str, text: str, value: float) -> Metric:
    """Make a counter or gauge without labels."""
    return name, kind, text, [({}, value)]


def histogram(name: str, text: str, histograms: Mapping[str, Histogram], label: str = "type") -> Metric:
    """Make a histogram with one label. ``histograms`` is keyed by that label."""
    samples = [sample for of, item in histograms.items() for sample in histogram_samples({label: of}, item)]
    return name, "histogram", text, samples


def plain_histogram(name: str, text: str, item: Histogram) -> Metric:
    """Make a histogram without labels."""
    return name, "histogram", text, histogram_samples({}, item)


def histogram_samples(labels: dict[str, str], item: Histogram) -> list[Sample]:
    """Make the bucket, sum and count samples of one histogram. Buckets are cumulative, as the format requires."""
    samples: list[Sample] = []
    total = 0
    for bound, count in zip(_BOUND_NAMES, item.buckets, strict=True):
        total += count
        samples.append(({"__name": "_bucket", **labels, "le": bound}, total))
    samples.append(({"__name": "_sum", **labels}, item.sum_seconds))
    samples.append(({"__name": "_count", **labels}, item.count))
    return samples


def process_metrics(tls: Tls = NO_TLS) -> list[Metric]:
    """The standard metrics of a process, and when its certificate expires. Without /proc only some of them."""
    metrics: list[Metric] = [
        (
            "flaredb_build_info",
            "gauge",
            "Always 1; the label is the version of FlareDB",
            [({"version": __version__}, 1.0)],
        ),
        plain("process_cpu_seconds_total", "counter", "User and system CPU time", time.process_time()),
    ]
    if tls:
        until_s = tls.valid_until_s()
        metrics.append(
            plain("flaredb_certificate_expires_seconds", "gauge", "Unix time at which the certificate expires", until_s)
        )
    try:
        with open("/proc/self/statm", encoding="ascii") as statm:
            resident_pages = int(statm.read().split()[1])
        started_s = _started_s()
        threads = _thread_seconds()
        open_files = len(os.listdir("/proc/self/fd"))
    except OSError:
        return metrics
    resident_bytes = resident_pages * os.sysconf("SC_PAGE_SIZE")
    return [
        *metrics,
        counter("tikv_thread_cpu_seconds_total", "CPU time of threads", threads, label="name"),
        plain("process_resident_memory_bytes", "gauge", "Memory in use", resident_bytes),
        plain("process_start_time_seconds", "gauge", "Unix time at which the process started", started_s),
        plain("process_open_fds", "gauge", "Open file descriptors", open_files),
    ]


@cache
def _started_s() -> float:
    """Unix time of the process's start. Read once, because Prometheus takes every other value for a restart."""
    running_s = time.clock_gettime(time.CLOCK_BOOTTIME) - int(_stat("/proc/self/stat")[19]) / os.sysconf("SC_CLK_TCK")
    return time.time() - running_s


def _thread_seconds() -> dict[str, float]:
    """CPU time of the main thread, which serves all requests, and of all others together."""
    ticks = {"main": 0, "others": 0}
    own = str(os.getpid())
    for thread in os.listdir("/proc/self/task"):
        with suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
            user, system = _stat(f"/proc/self/task/{thread}/stat")[11:13]
            ticks["main" if thread == own else "others"] += int(user) + int(system)
    return {name: count / os.sysconf("SC_CLK_TCK") for name, count in ticks.items()}


def _stat(path: str) -> list[str]:
    """The fields of a stat file in /proc, from the state on."""
    with open(path, encoding="utf-8", errors="replace") as stat:
        return stat.read().rpartition(")")[2].split()


def _escape(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def disk_stalled(is_slow: bool) -> Metric:
    """The same metric for stores and PD."""
    return plain("flaredb_disk_stalled", "gauge", "1 if the disk hangs or is slow, or recently was", int(is_slow))
