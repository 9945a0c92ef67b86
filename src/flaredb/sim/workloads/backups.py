"""Backups in the middle of transactions, restored by range at the end of the run, when garbage collection has passed.

The rows are copied from the leaders at one virtual moment. What a restore would write is decided by the real code
(backup/outcomes.py, backup/selection.py), and compared with what the clients were told.
"""

from contextlib import closing
from itertools import pairwise
from typing import TYPE_CHECKING

from flaredb.backup.outcomes import Inquiry, Section
from flaredb.backup.selection import Selection
from flaredb.model.commands import DATA_CFS, PUT, TXN_CFS
from flaredb.sim.checks.history import Outcome
from flaredb.sim.checks.snapshot_isolation import Version
from flaredb.sim.workloads import range_clients
from flaredb.sim.world import MS, Violation
from flaredb.store.replicas.peer import Peer
from flaredb.store.txn.copied_rows import open_rows
from flaredb.txn.rows import decode_key, decode_lock, decode_version, encode_key
from flaredb.txn.status_rule import settle, stored_status
from flaredb.txn.versions import value_of
from flaredb.txn.view import MemoryRows, View

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

INTERVAL_MS = 400
BACKUPS_MAX = 20
ALL_ROWS = 1 << 30
FIRST_KEY, END_KEY = b"k", b"l"
"""The keys of sim/workloads/transactions.py."""


class SimBackups:
    """Makes backups while clients run, and checks them afterwards."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._backups: list[tuple[int, list[Section]]] = []
        """Each with its World.next_order."""

    def start(self) -> None:
        """Make a backup if all regions have leaders, and again later."""
        workload = self._cluster.options.workload
        if not (workload.transactional or workload.ranges) or self._cluster.is_healing:
            return
        if sections := self.copy():
            self._backups.append((self._world.next_order(), sections))
        if len(self._backups) < BACKUPS_MAX:
            self._world.after(INTERVAL_MS * MS, self.start)

    def check(self) -> None:
        """Restore each backup in several ranges. Pre: all transactions have ended. Errors: Violation."""
        rng = self._world.rng("backups")
        for moment, sections in self._backups:
            cuts = sorted({b"k%03d" % rng.randrange(1_000) for _ in range(3)})
            restored: dict[bytes, Version] = {}
            for start, end in pairwise([FIRST_KEY, *cuts, END_KEY]):
                restored |= self._restore(Selection(sections, start, end))
            self._compare(moment, restored)
            if (replay := self._cluster.range_clients.replay) is not None:
                cut = rng.choice(range_clients.KEYS)
                restored = self._restore(Selection(sections, range_clients.FIRST_KEY, cut))
                restored |= self._restore(Selection(sections, cut, range_clients.END_KEY))
                for flaw in replay.flaws_of_backup(moment, restored):
                    raise Violation(f"ranges: {flaw}")

    def copy(self) -> list[Section]:
        """The rows of all regions; [] unless each certainly has a leader with everything that clients were told."""
        if any(node.store is None for node in self._cluster.stores):
            return []
        replicas = [(node, peer) for node in self._cluster.stores if node.store for peer in node.store.peers.values()]
        terms: dict[int, int] = {}
        for _, peer in replicas:
            terms[peer.region.id] = max(terms.get(peer.region.id, 0), peer.term)
        leaders = [(node, peer) for node, peer in replicas if peer.is_leader and peer.term == terms[peer.region.id]]
        leaders.sort(key=lambda each: each[1].region.start_key)
        regions = [peer.region for _, peer in leaders]
        if [b"", *(each.end_key for each in regions)] != [*(each.start_key for each in regions), b""]:
            return []
        if any(not each.end_key for each in regions[:-1]):
            return []
        if any(peer.region.merge or (isinstance(peer, Peer) and not _has_applied(peer)) for _, peer in leaders):
            return []
        sections = []
        for node, peer in leaders:
            with closing(open_rows(node.disk.engine, peer.region)) as reader:
                rows = {cf: reader.take(DATA_CFS[cf], ALL_ROWS) for cf in TXN_CFS}
            sections.append(Section(peer.region.start_key, peer.region.end_key, rows.__getitem__))
        return sections

    def _restore(self, selection: Selection) -> dict[bytes, Version]:
        """The newest versions that readers find in the range, if the rest of the cluster is as it is now."""
        inquiry = Inquiry(selection.locks())
        inquiry.search(selection.sections)
        view = MemoryRows()
        view.apply((PUT, *row) for rows in selection.txn_keys(inquiry.outcomes) for row in rows)

        def rows_of(key: bytes) -> View:
            return view if selection.start <= key < selection.end else self._rows_now(key)

        for encoded, row in view.scan("txn-lock", b"", None):
            lock = decode_lock(row)
            view.apply(settle(encoded, lock, stored_status(lock, rows_of), view))
        found = {}
        for encoded, row in view.scan("txn-latest", b"", None):
            if (head := decode_version(row)).commit_ts:
                found[decode_key(encoded)] = Version(head.commit_ts, head.start_ts, value_of(view, encoded, row))
        return found

    def _rows_now(self, key: bytes) -> View:
        return next(
            node.disk.engine
            for node in self._cluster.stores
            if node.store and any(peer.region.contains(encode_key(key)) for peer in node.store.peers.values())
        )

    def _compare(self, moment: int, restored: dict[bytes, Version]) -> None:
        """It has all that was acknowledged before, nothing that failed, and no transaction in part."""
        transactions = {each.start_ts: each for each in self._cluster.transactions if each.invoked < moment}
        deleted = {key for each in transactions.values() for key, value in each.writes.items() if value is None}
        due = {ts: each.commit_ts for ts, each in transactions.items() if each.commit_ts and each.returned < moment}
        for key, version in restored.items():
            writer = transactions.get(version.start_ts)
            if writer is None or writer.outcome is Outcome.REFUSED or writer.writes.get(key) != version.value:
                raise Violation(f"a restore gives {key!r} {version}, which was never committed")
            due[version.start_ts] = version.commit_ts
        for start_ts, commit_ts in due.items():
            for key in transactions[start_ts].writes:
                if restored[key].commit_ts < commit_ts if key in restored else key not in deleted:
                    raise Violation(f"a restore lacks {key!r} of transaction {start_ts}, committed at {commit_ts}")


def _has_applied(leader: Peer) -> bool:
    """True if its rows have all that earlier leaders committed, and no part of a write."""
    return leader.long_write is None and leader.node.raft.apply_to_current_term()
