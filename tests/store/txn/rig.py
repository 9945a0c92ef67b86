"""Transactions on the cluster of tests/store/harness.py: what a client would send, without the client."""

from typing import Any

from flaredb.model.commands import TxnRead, TxnWrite
from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.store.config import StoreConfig
from flaredb.txn.commands import Commit, KvGet, Mutation, Op, PessimisticLock, Prewrite, WriteCommand
from tests.store.harness import CONFIG, Cluster, Node, region

KEY, OTHER = b"key", b"other"
TTL_MS = 60_000


def write(command: WriteCommand) -> TxnWrite:
    return TxnWrite(command, 100)


def prewrite(ts: int, *keys: bytes, value: bytes = b"v", **fields: Any) -> TxnWrite:
    mutations = [Mutation(Op.PUT, key, value) for key in keys]
    return write(Prewrite(mutations, keys[0], ts, TTL_MS, len(keys), **fields))


def commit(ts: int, commit_ts: int, *keys: bytes) -> TxnWrite:
    return write(Commit(list(keys), ts, commit_ts))


def lock(ts: int, *keys: bytes, **fields: Any) -> TxnWrite:
    return write(
        PessimisticLock([Mutation(Op.PESSIMISTIC_LOCK, key) for key in keys], keys[0], ts, TTL_MS, ts, **fields)
    )


class Rig(Cluster):
    """One region on three stores, and its leader."""

    def __init__(self, config: StoreConfig = CONFIG, seed: int = 1, stores: int = 3) -> None:
        super().__init__([region(1, stores=range(1, stores + 1))], stores, config=config, seed=seed)
        self.leader = self.await_leader(1)

    @property
    def region(self) -> Region:
        return self.leader.store.peers[RegionId(1)].region

    def ask(self, command: TxnWrite | TxnRead, **fields: Any) -> Any:
        """Send a command to the leader. Returns the token of its answer."""
        return self.send(self.leader, self.region, command, **fields)

    def do(self, command: TxnWrite | TxnRead) -> Any:
        """The leader's answer to a command."""
        return self.call(self.leader, self.region, command)

    def read(self, key: bytes = KEY, ts: int = 0) -> Any:
        """The answer to a read, by default of the newest version."""
        return self.do(TxnRead(KvGet(key, ts or self.take_ts())))

    def put(self, *keys: bytes, value: bytes = b"v") -> int:  # type: ignore[override]
        """Commit a transaction. Returns its commit timestamp."""
        ts = self.take_ts()
        assert not self.do(prewrite(ts, *keys, value=value)).errors
        commit_ts = self.take_ts()
        assert self.do(commit(ts, commit_ts, *keys)).error is None
        return commit_ts

    def answered(self, token: Any, node: Node | None = None) -> Any:
        """Wait for the answer to ``ask``."""
        node = node or self.leader
        self.run_until(lambda: token in node.answers)
        return node.answers[token]
