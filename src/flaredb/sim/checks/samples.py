"""Compares each replica's byte sample, in memory and on disk, with its rows."""

from collections.abc import Iterator

from flaredb.engine.base import CF_META, CF_RAFT, BadBlock
from flaredb.model.commands import DATA_CFS
from flaredb.model.keys import apply_state_key, sample_key
from flaredb.store.scans import has_rows
from flaredb.store.store import Store
from flaredb.wire.records import load_record
from flaredb.wire.states import ApplyState


def sample_errors(store: Store) -> Iterator[str]:
    """What is wrong with the samples of a store. Pre: no step is running."""
    engine = store.engine
    for peer in filter(has_rows, store.peers.values()):
        sample, start, end = peer.stats.sample, peer.region.start_key, peer.region.end_key
        name = f"the sample of region {peer.region.id}"
        state = load_record(engine.get(CF_RAFT, apply_state_key(peer.region.id)) or b"", ApplyState)
        if sample.cursor is None and state.sample not in (None, (sample.step, None, True)):
            yield f"{name} has step {sample.step}, but is stored as {state.sample}"
        if sample.is_complete and sample.size_bytes != sum(size for _, size, _ in sample.weighted()):
            yield f"{name} does not add up to {sample.size_bytes} bytes"
        for cf, family in enumerate(DATA_CFS):
            kept = sample.row_sizes.get(cf, {})
            try:
                sizes = {key: len(key) + len(value) for key, value in engine.scan(family, start, end or None)}
            except BadBlock:  # a scenario has damaged these rows
                continue
            wanted = {key: size for key, size in sizes.items() if sample.takes(key, size)}
            for key in sorted(wanted.keys() | kept.keys()):
                is_unread = sample.cursor is not None and (cf, key) >= sample.cursor
                if kept.get(key) not in ((None, sizes.get(key)) if is_unread else (wanted.get(key),)):
                    yield f"{name} has size {kept.get(key)} for {key!r} in {family}, instead of {wanted.get(key)}"
            stored = dict(engine.scan(CF_META, sample_key(cf, start), sample_key(cf if end else cf + 1, end)))
            if stored != {sample_key(cf, key): size.to_bytes(4, "big") for key, size in kept.items()}:
                yield f"{name} is stored with other rows of {family}"
