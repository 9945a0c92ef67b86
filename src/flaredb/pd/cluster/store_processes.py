"""Distinguishes a restarted store from a process that runs with a copy of the store's data directory.

Two processes with one store id would vote twice, and an older copy lacks votes and entries that the store has already
acknowledged. Each process has a random token and a generation (``StoreProcess``). After a restart the generation is
higher and the former process sends no more heartbeats. A copy has an old generation, or the former process goes on.
"""

from dataclasses import field

from flaredb.model.cluster import NO_PROCESS, StoreProcess
from flaredb.pd.cluster.messages import PdError, PdErrorKind
from flaredb.support.lazy_dataclasses import dataclass

LATE_HEARTBEAT_MS = 2_000
"""A heartbeat of the former process that arrives within this time may have been sent before that process ended."""

COPIES_MAX = 16
COPY_SHOWN_MS = 600_000
"""How long ``flaredb status`` shows a refused copy."""


@dataclass(slots=True)
class ProcessWatch:
    """The processes of one store that PD remembers besides the latest one."""

    former: StoreProcess = NO_PROCESS
    """The process before the latest one."""

    replaced_at_ms: int = 0
    was_late: bool = False
    """A heartbeat of the former process has been excused for its age."""

    copies: list[int] = field(default_factory=list)
    """Tokens of refused processes, at most COPIES_MAX."""

    copy_address: str = ""
    """Address that the last refused process gave."""

    copy_seen_ms: int = 0

    def recent_copy(self, now_ms: int) -> str:
        """The address of a copy that was refused recently; "" if there was none."""
        return self.copy_address if now_ms - self.copy_seen_ms <= COPY_SHOWN_MS else ""

    def admits(self, latest: StoreProcess, reported: StoreProcess, now_ms: int) -> bool:
        """True if a registering process may run as the store: it is the latest one, or a restart."""
        if NO_PROCESS in (latest, reported) or reported.token == latest.token:
            return True
        if reported.token in self.copies or reported.generation <= latest.generation:
            return False
        self.former, self.replaced_at_ms, self.was_late = latest, now_ms, False
        return True

    def judge_heartbeat(
        self, latest: StoreProcess, reported: StoreProcess, now_ms: int, is_old: bool = False
    ) -> StoreProcess | None:
        """Return the store's valid process after this heartbeat; None if it comes from a copy and must be refused.

        If the former process still sends heartbeats after another one has registered, the other one is the copy.
        ``is_old``: by the stores' clocks, it was sent before the latest process began. A kernel can deliver that long
        after its process has ended, when a partition heals. It is excused only once, because clocks may be wrong.
        """
        if reported == NO_PROCESS:
            return latest
        if latest == NO_PROCESS or reported.token == latest.token:
            return reported
        if reported.token == self.former.token:
            if now_ms - self.replaced_at_ms <= LATE_HEARTBEAT_MS:
                return latest
            if is_old and not self.was_late:
                self.replaced_at_ms, self.was_late = now_ms, True
                return latest
            self.refuse(latest)
            self.former = NO_PROCESS
            return reported
        # A registration that PD has forgotten, because its own directory came back from a backup.
        is_newer = reported.generation > latest.generation and reported.token not in self.copies
        return reported if is_newer else None

    def refuse(self, copy: StoreProcess) -> None:
        """Refuse this process from now on."""
        if copy.token not in self.copies:
            self.copies = [*self.copies, copy.token][-COPIES_MAX:]

    def note_copy(self, address: str, now_ms: int) -> None:
        """Remember the address and time of a refused copy, for ``recent_copy``."""
        self.copy_address, self.copy_seen_ms = address, now_ms


def copy_refusal(store_id: int, address: str, silence_ms: int | None) -> PdError:
    """The error that tells a copy why it must not run, and what to do.

    ``silence_ms`` is the time since the store's own last heartbeat; None if the store is not running.
    """
    if silence_ms is not None:
        text = (
            f"store {store_id} is already running at {address}, with a heartbeat {silence_ms // 1000} s ago: this "
            "process has a copy of its data directory. Stop this process; to add a store, start it with an empty "
            "--data-dir"
        )
    else:
        text = (
            f"this data directory is an older copy of that of store {store_id}, or its disk has lost synced writes: "
            "it lacks votes and writes that the store has acknowledged, so it must not serve. Start the store with "
            "its newest data directory. If there is none and `flaredb status` reports a majority for every region, "
            "start it with an empty --data-dir, and PD replaces the lost replicas; keep this directory until then. "
            "If regions have no majority without it, --accept-older-copy serves what is left: acknowledged writes "
            "may be lost"
        )
    return PdError(PdErrorKind.DUPLICATED_ENTRY, text)
