"""Turns the outbox into effects. ready.py says when a message may be put there."""

from flaredb.store.hibernation.store_beats import join_messages, tell_suspects
from flaredb.store.messages import SendRaft
from flaredb.store.state import StoreState
from flaredb.store.writes.full_disks import withhold_commits, withhold_responses


def send_outbox(store: StoreState) -> None:
    """Add all messages and snapshots to the result of the step."""
    if store.liveness.suspects.untold:
        tell_suspects(store)
    if store.outbox.by_store:
        _send_messages(store)
    if store.outbox.snapshots:
        for snapshot in store.outbox.take_snapshots():
            store.emit(snapshot)


def _send_messages(store: StoreState) -> None:
    """Emit the Raft messages, once for each receiving store."""
    if store.space.is_any_full:
        withhold_commits(store)
    if store.space.muted:
        withhold_responses(store)
    if store.liveness.has_many:
        join_messages(store)
    for store_id, envelopes in store.outbox.take_messages().items():
        if envelopes:
            store.emit(SendRaft(store_id, envelopes))
