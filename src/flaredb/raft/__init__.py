"""One Raft group, no I/O: elections, replication, membership, snapshots, reads.

Start with raw_node.RawNode. Imports nothing of the rest of FlareDB and only the standard library; has no clock and no
random generator of its own. Names and meanings follow tikv/raft-rs.
"""

from .confchange_codec import decode_conf_change_v2
from .config import Config, LeaseClock, ReadOnlyOption
from .errors import (
    CodecError,
    Compacted,
    ConfChangeError,
    ProposalDropped,
    RaftError,
    RequestSnapshotDropped,
    StorageError,
    Unavailable,
)
from .invariants import check_invariants
from .progress import Progress, ProgressState
from .quiet import Rest
from .quorum import majority
from .raw_node import RawNode, Ready
from .storage import RaftState
from .tracker import Configuration
from .types import (
    ConfChangeSingle,
    ConfChangeTransition,
    ConfChangeType,
    ConfChangeV2,
    ConfState,
    Entry,
    EntryType,
    HardState,
    Message,
    MessageType,
    ReadState,
    Snapshot,
    SnapshotMetadata,
    SnapshotStatus,
    StateRole,
)

__all__ = [
    "CodecError",
    "Compacted",
    "ConfChangeError",
    "ConfChangeSingle",
    "ConfChangeTransition",
    "ConfChangeType",
    "ConfChangeV2",
    "ConfState",
    "Config",
    "Configuration",
    "Entry",
    "EntryType",
    "HardState",
    "LeaseClock",
    "Message",
    "MessageType",
    "Progress",
    "ProgressState",
    "ProposalDropped",
    "RaftError",
    "RaftState",
    "RawNode",
    "ReadOnlyOption",
    "ReadState",
    "Ready",
    "RequestSnapshotDropped",
    "Rest",
    "Snapshot",
    "SnapshotMetadata",
    "SnapshotStatus",
    "StateRole",
    "StorageError",
    "Unavailable",
    "check_invariants",
    "decode_conf_change_v2",
    "majority",
]
