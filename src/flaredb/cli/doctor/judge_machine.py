"""Judges the machine: clock, disk, limits and packages. Pure."""

import errno
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from flaredb.cli.doctor.findings import Finding, ok, problem, warning
from flaredb.cli.status.view import size
from flaredb.model.limits import MIB
from flaredb.model.pythons import NEWEST_PYTHON, explain_switch
from flaredb.model.releases import version_numbers
from flaredb.status.words import ago

CLOCK_WARN_S = 0.5
CLOCK_PROBLEM_S = 5.0

SYNC_WARN_MS = 10.0
SYNC_PROBLEM_MS = 100.0
SYNC_SUSPICIOUS_MS = 0.005
"""Faster than any storage: such a sync does not reach the disk."""

MEMORY_FILESYSTEMS = ("tmpfs", "ramfs")
NETWORK_FILESYSTEMS = ("nfs", "nfs4", "cifs", "smb3", "9p", "fuse.sshfs", "glusterfs", "fuse.glusterfs")
UNRESERVING_FILESYSTEMS = ("zfs", "nilfs2", "ceph", "virtiofs", *NETWORK_FILESYSTEMS)
"""Allocating a file reserves nothing there, or that depends on a server."""

FILES_SPARE = 1_000
"""File descriptors beside the engine's: connections, logs, snapshots."""

FILES_USUAL = 65_536

FREE_PROBLEM = 0.05
FREE_BYTES_PROBLEM = 512 * MIB


@dataclass(frozen=True, slots=True)
class ClockSample:
    """One measurement: our clock before and after a request, and PD's time in the answer; unix seconds."""

    asked_s: float
    answered_s: float
    pd_s: float

    @property
    def ahead_s(self) -> float:
        """Our clock minus PD's, assuming that request and answer took equally long."""
        return (self.asked_s + self.answered_s) / 2 - self.pd_s

    @property
    def doubt_s(self) -> float:
        """Maximum error of ``ahead_s``, including PD's resolution of a millisecond."""
        return (self.answered_s - self.asked_s) / 2 + 0.001


def judge_clock(samples: Sequence[ClockSample], pd_clock_ahead_s: float | None = None) -> Finding:
    """Compare our clock with PD's timestamps. The fastest answer counts, since it has the smallest error.

    ``pd_clock_ahead_s`` is how far PD's clock is ahead of ours, to about a second; None if not known.
    """
    if not samples:
        return warning(
            "clock", "the clock could not be compared with PD's: PD gives no timestamps", "see PD's log for the reason"
        )
    best = min(samples, key=lambda sample: sample.doubt_s)
    if pd_clock_ahead_s is not None and -best.ahead_s - pd_clock_ahead_s > CLOCK_PROBLEM_S:
        return _timestamps_ahead(-best.ahead_s - pd_clock_ahead_s)
    shown = f"{abs(best.ahead_s) * 1_000:,.0f} ms {'ahead of' if best.ahead_s > 0 else 'behind'} PD's"
    sure_s = abs(best.ahead_s) - best.doubt_s
    fix = "keep it synchronised with NTP: timedatectl set-ntp true, or install chrony, on this machine and on PD's"
    if sure_s > CLOCK_PROBLEM_S:
        return problem(
            "clock", f"this machine's clock is {shown}: times in logs and timestamps cannot be compared", fix
        )
    if sure_s > CLOCK_WARN_S:
        return warning("clock", f"this machine's clock is {shown}", fix)
    return ok(
        "clock", f"this machine's clock agrees with PD's timestamps (within {_ms(max(0, sure_s) + best.doubt_s)})"
    )


def _timestamps_ahead(ahead_s: float) -> Finding:
    """PD's timestamps are ahead of its own clock (docs/design/pd.md#timestamps)."""
    return warning(
        "clock",
        f"PD's timestamps are {ago(ahead_s)} ahead of its clock: PD was recovered, or its clock was ahead; "
        "they never go back, and the difference slowly shrinks",
        "nothing has to be done: reads, writes, transactions and expiry work",
    )


def judge_sync(path: str, seconds: Sequence[float], filesystem: str, setting: str) -> Finding:
    """Judge how long the data directory takes to make a small write durable.

    ``filesystem`` is its type, "" if not known; ``setting`` is the setting that names the directory.
    """
    median_ms, most_ms = statistics.median(seconds) * 1_000, max(seconds) * 1_000
    shown = f"a synced write to {path} takes {median_ms:.2f} ms (at most {most_ms:.1f} ms of {len(seconds)})"
    if filesystem in MEMORY_FILESYSTEMS:
        return problem(
            "fsync",
            f"{path} is in memory ({filesystem}): all data is lost when the machine restarts",
            f"set {setting} to a directory on a disk",
        )
    if filesystem in NETWORK_FILESYSTEMS:
        return warning(
            "fsync",
            f"{path} is on a network file system ({filesystem}); {shown}",
            f"set {setting} to a local disk: every write waits for its sync",
        )
    if median_ms > SYNC_PROBLEM_MS:
        return problem("fsync", f"{shown}; every write waits for two of these", "put the data on an SSD of its own")
    if median_ms > SYNC_WARN_MS:
        return warning("fsync", f"{shown}; every write waits for two of these", "put the data on an SSD of its own")
    if median_ms < SYNC_SUSPICIOUS_MS:
        return warning(
            "fsync",
            f"{shown}: no real disk is that fast",
            "check whether fsync is disabled (mount options, libeatmydata, the hypervisor's cache mode)",
        )
    return ok("fsync", shown)


def judge_unwritable(path: str, error: OSError, setting: str) -> Finding:
    """A data directory in which nothing can be written."""
    fix = {
        errno.EACCES: f"give it to the user that runs the server, or choose another {setting}",
        errno.EPERM: f"give it to the user that runs the server, or choose another {setting}",
        errno.ENOSPC: f"make room there, or choose another {setting}",
        errno.EROFS: f"mount it for writing, or choose another {setting}",
    }.get(error.errno or 0, f"fix that, or choose another {setting}")
    return problem("fsync", f"{path} cannot be written: {error.strerror or error}", fix)


def judge_files(hard: int, engine_files_max: int) -> Finding:
    """Judge the hard limit of open files, to which servers raise their own limit; -1 means none.

    ``engine_files_max`` is rocksdb.max-open-files; -1 means all files.
    """
    needed = (FILES_USUAL if engine_files_max < 0 else engine_files_max) + FILES_SPARE
    shown = "without limit" if hard < 0 else f"{hard:,}"
    if hard < 0 or hard >= needed:
        return ok("files", f"open files: {shown} allowed, {needed:,} are enough")
    wanted = max(needed, FILES_USUAL)
    fix = f"LimitNOFILE={wanted} in the systemd unit, or a hard nofile line in /etc/security/limits.conf"
    if hard < needed // 2:
        return problem("files", f"open files: {shown} allowed, {needed:,} may be needed", fix)
    return warning("files", f"open files: {shown} allowed, {needed:,} may be needed", fix)


def judge_disk(path: str, free_bytes: int, total_bytes: int, low_space_ratio: float = 0.8) -> Finding:
    """Judge the free disk space. PD gives no more replicas to a store fuller than ``low_space_ratio``, its setting."""
    share = free_bytes / total_bytes if total_bytes else 0.0
    shown = f"{size(free_bytes)} of {size(total_bytes)} are free at {path} ({100 * share:.0f} %)"
    if share < FREE_PROBLEM or free_bytes < FREE_BYTES_PROBLEM:
        return problem(
            "disk",
            f"{shown}, which leaves little above the reserve; a full store refuses new data",
            "make room, delete data, or use a larger disk (docs/recovery.md, A disk is full)",
        )
    if share < 1 - low_space_ratio:
        return warning(
            "disk",
            f"{shown}; PD gives no more replicas to a store that is {100 * low_space_ratio:.0f} % full",
            "make room, add a store, or raise PD's schedule.low-space-ratio",
        )
    return ok("disk", shown)


def judge_ballast(path: str, filesystem: str) -> list[Finding]:
    """Say where the file BALLAST cannot keep a server running after another program has filled the disk."""
    if filesystem == "btrfs":
        return [ok("disk", f"the ballast works at {path} (btrfs), unless snapshots include it or metadata is full")]
    if filesystem not in UNRESERVING_FILESYSTEMS and not filesystem.startswith("fuse"):
        return []
    own = "a dataset with a reservation (zfs set refreservation=SIZE)" if filesystem == "zfs" else "a file system"
    return [
        warning(
            "disk",
            f"the ballast cannot be relied on at {path} ({filesystem}): if another program fills the disk, "
            "the server may stop until there is room",
            f"give the server {own} that nothing else writes to, or use ext4, XFS or btrfs",
        )
    ]


def judge_packages(required: Mapping[str, str], installed: Mapping[str, str]) -> list[Finding]:
    """Judge the installed packages. ``required`` has the minimum version by name, "" for any."""
    shown, findings = [], []
    for name, least in required.items():
        version = installed.get(name, "")
        fix = f"pip install --upgrade '{name}{f'>={least}' if least else ''}'"
        if not version:
            findings.append(problem("versions", f"{name} is not installed", fix))
        elif least and version_numbers(version) < version_numbers(least):
            findings.append(problem("versions", f"{name} {version} is installed, {least} is needed", fix))
        else:
            shown.append(f"{name} {version}")
    return [ok("versions", ", ".join(shown)), *findings] if shown else findings


def judge_python(running: tuple[int, int], runs_servers: bool = True) -> Finding:
    """Judge the version of the Python interpreter."""
    text = ".".join(map(str, running))
    if running > NEWEST_PYTHON:
        wanted = ".".join(map(str, NEWEST_PYTHON))
        if not runs_servers:
            return ok("versions", f"Python {text}, for clients only: servers need {wanted}")
        return problem("versions", f"this is Python {text}, {wanted} is the newest for servers", explain_switch())
    return ok("versions", f"Python {text}")


def judge_platform(platform: str) -> list[Finding]:
    """Judge the operating system, as ``sys.platform`` names it."""
    if platform != "darwin":
        return []
    what = "macOS is untested, and syncs do not flush the drive's cache there: a power cut can lose acknowledged writes"
    return [warning("fsync", what, "keep data that matters on Linux")]


def judge_cluster_versions(pd: str, stores: Mapping[int, str]) -> Finding:
    """Judge the versions of PD and of the stores, which are given by store id."""
    found = sorted({version for version in stores.values() if version}, key=version_numbers)
    if len(found) > 1:
        old = [store_id for store_id, version in stores.items() if version == found[0]]
        which = f"store{'' if len(old) == 1 else 's'} {', '.join(map(str, sorted(old)))}"
        return warning("versions", f"stores speak different versions: {', '.join(found)}", f"bring {which} up to date")
    spoken = f"PD speaks {pd}" + (f", all stores speak {found[0]}" if found else "")
    return ok("versions", spoken)


def _ms(seconds: float) -> str:
    return f"{seconds * 1_000:.0f} ms" if seconds >= 0.001 else "1 ms"
