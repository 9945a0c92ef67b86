"""Received snapshots in memory, for tests of the store's core."""

from collections.abc import Iterator


class KeptSnapshot:
    """Implements store.messages.ReceivedSnapshot."""

    __slots__ = ("_chunks", "name")

    def __init__(self, name: str, chunks: list[bytes]) -> None:
        self.name = name
        self._chunks = chunks

    @property
    def size_bytes(self) -> int:
        """Size of all chunks."""
        return sum(map(len, self._chunks))

    def chunks(self) -> Iterator[bytes]:
        """The chunks in order."""
        return iter(self._chunks)


class KeptSnapshots:
    """Implements store.messages.SnapshotFiles. Complete files survive all crashes of their store."""

    def __init__(self) -> None:
        self._files: dict[str, KeptSnapshot] = {}
        self._count = 0

    def __len__(self) -> int:
        return len(self._files)

    def save(self, chunks: list[bytes]) -> KeptSnapshot:
        """Store a complete snapshot under a new name."""
        self._count += 1
        kept = KeptSnapshot(f"snapshot-{self._count}", chunks)
        self._files[kept.name] = kept
        return kept

    def open(self, name: str) -> KeptSnapshot | None:
        """The snapshot with this name; None if there is none."""
        return self._files.get(name)

    def discard(self, name: str) -> None:
        """Delete the snapshot if it exists."""
        self._files.pop(name, None)

    def sweep(self, needed: set[str]) -> None:
        """Delete all snapshots except ``needed``. Called when the store starts."""
        for name in [name for name in self._files if name not in needed]:
            del self._files[name]
