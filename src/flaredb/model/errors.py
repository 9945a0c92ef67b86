"""Operating errors: exceptions whose messages say what to change. wire/errors.py maps region errors to errorpb.

Broken invariants are asserts instead, and a failed disk is the store's Fatal effect (docs/internals/invariants.md).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from flaredb.model.ids import PeerId, RegionId, StoreId

if TYPE_CHECKING:
    from flaredb.model.region import Peer, Region


class FlareDBError(Exception):
    """Root of all errors that FlareDB raises on purpose."""

    retryable: bool = False
    """True if the same call can succeed later or elsewhere without a change of its arguments."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle without calling ``__init__``, whose parameters differ from class to class."""
        return _restore, (type(self), self.args), self.__dict__ or None


def _restore(kind: type[FlareDBError], args: tuple[Any, ...]) -> FlareDBError:
    error = kind.__new__(kind)
    error.args = args
    return error


class ConfigError(FlareDBError):
    """An address, directory, setting or flag cannot work. The message names it and says what to change."""


PORT_IN_USE = "port in use"
"""Marks the log of a server that cannot listen; its parent looks for it."""

TIMEOUT_CLAUSE, TIMEOUT_SENTENCE = "; to wait longer, pass timeout=", ". To wait longer, pass timeout="


def replace_timeout_advice(text: str, option: str = "") -> str:
    """A client's message for those who cannot pass an argument: it advises the option instead, or nothing."""
    for advice, opening in ((TIMEOUT_CLAUSE, "; to"), (TIMEOUT_SENTENCE, ". To")):
        text = text.replace(advice, option and f"{opening} wait longer, use {option}")
    return text


TTL_FAMILY = "only values in the column family default can have a ttl; leave the family out"


class InvalidRequest(FlareDBError):
    """A request that is wrong in itself; answered as the response's error string."""


class RegionError(FlareDBError):
    """A request that reached the wrong place or a bad moment; answered as ``region_error``."""

    retryable = True


# TiKV's protocol has only a text for these refusals. Released clients go by these words, so they are frozen.
OTHER_CLUSTER = "this store belongs to cluster"
IS_PD = "if this is the address of PD"
BEHIND_SAFE_POINT = "GC safe point"

DENIED = "PERMISSION_DENIED: "
"""How the text of Denied begins."""


class Denied(RegionError):
    """The client has no right to these keys. Most calls that return no rows report this in their own error field."""

    retryable = False

    def __init__(self, name: str, what: str, keys: tuple[bytes, ...] = (), is_bound: bool = False) -> None:
        """``keys``: one, or the start and the end of a range. ``is_bound``: as for ``readable_key``."""
        from flaredb.model.notation import readable_key, readable_range  # a directory is launched without them

        self.name, self.keys = name, keys
        self.reason = f'client "{name}" may not {what}'
        """For logs, which hide keys."""
        shown = [readable_range(*keys)] if len(keys) > 1 else [readable_key(key, bound=is_bound) for key in keys]
        super().__init__(f"{DENIED}{' '.join([self.reason, *shown])}; see `flaredb ctl rights show`")


DAMAGED = "DATA_LOSS: "
"""How the text of DataDamaged begins."""


class DataDamaged(RegionError):
    """The request needs rows that the region's only voter cannot read."""

    retryable = False

    def __init__(self, region_id: RegionId, store_id: StoreId, reason: str) -> None:
        advice = "restore a backup, or copy what is readable of a directory with: flaredb disk salvage DIR NEW"
        super().__init__(f"{DAMAGED}store {store_id} has the only copy of region {region_id}: {reason}; {advice}")


class NotLeader(RegionError):
    """This replica is not the region's leader. ``leader`` is None while no leader is known."""

    def __init__(self, region_id: RegionId, leader: Peer | None) -> None:
        where = f"its leader is peer {leader.id} on store {leader.store_id}" if leader else "no leader is known yet"
        super().__init__(f"region {region_id} is not led here; {where}")
        self.region_id = region_id
        self.leader = leader


class RegionNotFound(RegionError):
    """No replica of the region is on this store."""

    def __init__(self, region_id: RegionId, store_id: StoreId, known: str = "") -> None:
        super().__init__(f"region {region_id} is not on store {store_id}{'; ' + known if known else ''}")
        self.region_id = region_id


class KeyNotInRegion(RegionError):
    """The key lies outside the region that the request names."""

    def __init__(self, key: bytes, region: Region) -> None:

        from flaredb.model.notation import readable_key, readable_range  # a directory is launched without them

        bounds = readable_range(region.start_key, region.end_key, bound=True)
        super().__init__(f"key {readable_key(key, bound=True)} is not in region {region.id} {bounds}")
        self.key = key
        self.region_id = region.id
        self.start_key = region.start_key
        self.end_key = region.end_key


class EpochNotMatch(RegionError):
    """The request's region epoch is older or newer than this store's. ``current_regions`` are the regions here."""

    def __init__(self, region_id: RegionId, asked: int, current_regions: Sequence[Region]) -> None:
        now = current_regions[0].epoch.version if current_regions else "unknown"
        super().__init__(f"region {region_id} is at epoch version {now}, the request has {asked}")
        self.current_regions = tuple(current_regions)


class StoreNotMatch(RegionError):
    """The request is meant for another store, which used to have this address."""

    def __init__(self, request_store_id: StoreId, actual_store_id: StoreId) -> None:
        super().__init__(f"this is store {actual_store_id}, the request is for store {request_store_id}")
        self.request_store_id = request_store_id
        self.actual_store_id = actual_store_id


class MismatchPeerId(RegionError):
    """The request is for another replica of the region than the one on this store."""

    def __init__(self, region_id: RegionId, request_peer_id: PeerId, store_peer_id: PeerId) -> None:
        super().__init__(f"region {region_id} has peer {store_peer_id} here, the request is for peer {request_peer_id}")
        self.request_peer_id = request_peer_id
        self.store_peer_id = store_peer_id


class StaleCommand(RegionError):
    """The leader changed or timed out. A raw write was not applied; a transactional one may be: retry it."""

    def __init__(self, message: str = "the command was overtaken by a change of leader and was not applied") -> None:
        super().__init__(message)


class ServerIsBusy(RegionError):
    """A bounded queue is full; try again after ``backoff_ms``. That takes about ``estimated_wait_ms``, if known."""

    def __init__(self, reason: str, backoff_ms: int, estimated_wait_ms: int = 0) -> None:
        super().__init__(f"{reason}; try again in {backoff_ms} ms")
        self.reason = reason
        self.backoff_ms = backoff_ms
        self.estimated_wait_ms = estimated_wait_ms


class DiskFull(RegionError):
    """The disks of these stores have no room for the write; nothing of it was applied."""

    def __init__(self, store_ids: Sequence[StoreId], reason: str) -> None:
        super().__init__(reason)
        self.store_ids = tuple(store_ids)


class RaftEntryTooLarge(RegionError):
    """The write does not fit a log entry; nothing of it was applied."""

    retryable = False

    def __init__(self, region_id: RegionId, entry_size_bytes: int, entry_size_bytes_max: int) -> None:
        super().__init__(
            f"the write of {entry_size_bytes} bytes to region {region_id} exceeds the limit of "
            f"{entry_size_bytes_max} bytes (raftstore.raft-entry-max-size); send it in smaller batches"
        )
        self.region_id = region_id
        self.entry_size_bytes = entry_size_bytes


class AnswerTooLarge(RegionError):
    """The result of a read exceeds the size limit of a response. Smaller reads succeed."""

    retryable = False

    def __init__(self, region_id: RegionId, size_bytes: int, size_bytes_max: int) -> None:
        super().__init__(
            f"the answer from region {region_id} would be larger than {size_bytes_max} bytes (server.max-answer-size); "
            "ask for fewer keys or rows at a time"
        )
        self.region_id = region_id
        self.size_bytes = size_bytes


class ReadIndexNotReady(RegionError):
    """The leader could not confirm its leadership in time for this read."""

    def __init__(self, region_id: RegionId, reason: str) -> None:
        super().__init__(f"region {region_id} cannot serve a consistent read now: {reason}")
        self.region_id = region_id
        self.reason = reason


class InvalidSplitKeys(RegionError):
    """The region can never be split at these keys. Clients receive the message only."""

    retryable = False

    def __init__(self, region_id: RegionId, reason: str) -> None:
        super().__init__(f"region {region_id} cannot be split like this: {reason}")
        self.region_id = region_id


class ChangeRefused(RegionError):
    """This change of the region's replicas is not possible, or not now. Clients receive the message only."""

    retryable = False

    def __init__(self, region_id: RegionId, reason: str, *, is_temporary: bool = False) -> None:
        super().__init__(f"the members of region {region_id} are not changed: {reason}")
        self.is_temporary = is_temporary
        self.region_id = region_id
        self.reason = reason


class StoreClosing(RegionError):
    """The store is shutting down. Clients receive the message only and try another replica."""

    def __init__(self) -> None:
        super().__init__("the store is shutting down")


class UndeterminedResult(RegionError):
    """The write was proposed, and its outcome is unknown: it may be applied later, or never."""

    retryable = False

    def __init__(self, region_id: RegionId, waited_ms: int | None = None) -> None:
        """``waited_ms`` is None if the replica was replaced or removed before the write's outcome was known."""
        what = (
            "proposed here, but this replica was replaced or removed before it could tell; it may be applied"
            if waited_ms is None
            else f"proposed but neither applied nor replaced within {waited_ms} ms; it may still be applied"
        )
        super().__init__(f"the write to region {region_id} was {what}")
