"""Watches: requests that wait until something changes in their range.

A watch is a read. Once it is known that this replica leads, it gets what the history has recorded after its position;
if that is nothing, it waits here, and the step that applies the next change answers it. So a store keeps no queue of
changes for any client: a slow one asks later, and reads more of the history then. A client that asks for a position
that the history no longer has is told so.

Every error is harmless, because the client repeats the request with the same position, elsewhere if need be.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from flaredb.model.commands import Request
from flaredb.model.errors import NotLeader, RegionError, RegionNotFound, ServerIsBusy, StoreClosing
from flaredb.model.ids import RegionId
from flaredb.model.watch import Changes, Entry, Position, Watch, position_at
from flaredb.store.checks import check
from flaredb.store.config import BUSY_BACKOFF_MS
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.reads.rounds import await_entry
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.watches.changes import Collector, why_lost
from flaredb.store.watches.commits import close_feeds
from flaredb.store.watches.history import PARTS, History, drop_outdated, read_entries
from flaredb.store.watches.queue import RegionWatches
from flaredb.store.watches.record import OFF, ON, WITH_OLD, propose_record

SEARCH_BYTES = 1 << 20
"""How much of the history one request looks through. If that has no change of its range, it is answered with the
position that it has reached."""

DELIVERED_BYTES_MAX = 64 << 20
"""Changes of a region that one step hands to its watches, all together."""


# ------------------------------------------------ requests


def run_watch(store: StoreState, peer: Peer, request: Request) -> None:
    """Answer a watch, or let it wait. Pre: it is confirmed that this replica leads, and all earlier writes are
    applied."""
    watch = request.command
    assert isinstance(watch, Watch)
    history = peer.history
    if history is None or history.is_ending or (watch.with_old and not history.with_old):
        _start_recording(store, peer, request)
        return
    history.asked_ms = store.now_ms
    if _is_slow(store, request):
        store.answer(request, ServerIsBusy("the client has many answers to read already", BUSY_BACKOFF_MS))
        return
    now = position_at(peer.region.epoch, peer.applied_index + 1)
    if watch.after is None:
        store.answer(request, Changes([], now))
    elif lost := why_lost(history, watch, watch.after, now):
        store.answer(request, Changes([], now, lost))
    elif watch.after < history.end and (found := _read(store, peer, watch, watch.after, now)) is not None:
        store.answer(request, found)
    elif store.watches.count >= store.config.raftstore.max_watches:
        reason = f"{store.watches.count} watches wait in store {store.store_id}, all that raftstore.max-watches allows"
        store.answer(request, ServerIsBusy(reason, BUSY_BACKOFF_MS))
    else:
        store.uncount_request()
        store.watches.add(request, watch, store.now_ms + watch.wait_ms)


def _is_slow(store: StoreState, request: Request) -> bool:
    """True if the client has many answers to read already."""
    client = request.client
    return client is not None and client.unsent_bytes >= store.config.client_answers_bytes_max


def _start_recording(store: StoreState, peer: Peer, request: Request) -> None:
    """Propose to record the region's changes. The request runs again once that is applied."""
    watch = request.command
    assert isinstance(watch, Watch)
    if peer.region.merge is not None:
        store.answer(request, ServerIsBusy(f"region {peer.region.id} is being merged", BUSY_BACKOFF_MS))
        return
    wanted = WITH_OLD if watch.with_old else ON
    index, term, proposed = peer.record_proposal
    if index <= peer.applied_index or term != peer.term or proposed < wanted:
        try:
            index = propose_record(peer, wanted)
        except ServerIsBusy as error:
            store.answer(request, error)
            return
        peer.record_proposal = (index, peer.term, wanted)
        store.touched.add(peer.region.id)
    await_entry(peer, index, request)


def _read(store: StoreState, peer: Peer, watch: Watch, after: Position, now: Position) -> Changes | None:
    """The changes in the history for a watch, from ``after`` on. None if there are none."""
    collector = Collector(watch)
    searched_bytes = 0
    for version, index, items in read_entries(store.engine, peer.region.id, after):
        if collector.add(version, index, items):
            return collector.result()
        searched_bytes += sum([len(item[2]) + len(item[3] or b"") + len(item[4] or b"") for item in items])
        if searched_bytes >= SEARCH_BYTES:
            collector.reach((version, index + 1, 0))
            return collector.result()
    collector.reach(now)
    return collector.result() if collector.entries else None


# ------------------------------------------------ what ends the waiting


def notify_watches(store: StoreState, handled: Sequence[RegionId], changes: Mapping[RegionId, Sequence[Entry]]) -> None:
    """Answer the watches for which this step has changed something: rows, or the range or leader of their region."""
    regions = store.watches.regions
    for region_id in handled if len(handled) < len(regions) else list(regions):
        watches = regions.get(region_id)
        if watches is None:
            continue
        peer = store.peers.get(region_id)
        if peer is None or not peer.is_leader or peer.region.epoch.version != watches.version:
            _refuse(store, watches)
        elif region_id in changes:
            _deliver(store, peer, watches, changes[region_id])
            _move_on(store, peer, watches)


def _move_on(store: StoreState, peer: Peer | Hibernated, watches: RegionWatches) -> None:
    """Give quiet watches a new position before the writes of their neighbours push theirs out of the history."""
    middle = peer.history.middle() if peer.history is not None else None
    if middle is None or not watches.pass_mark(middle):
        return
    moved = Changes([], position_at(peer.region.epoch, peer.applied_index + 1))
    for waiting in watches.all():
        if waiting.watch.after is not None and waiting.watch.after < middle:
            store.watches.end(waiting)
            store.reply(waiting.request, moved)


def _deliver(store: StoreState, peer: Peer | Hibernated, watches: RegionWatches, entries: Sequence[Entry]) -> None:
    """Answer the watches in whose range these entries have changed something. Watches of one range share a result."""
    now = position_at(peer.region.epoch, peer.applied_index + 1)
    left_bytes = DELIVERED_BYTES_MAX
    for watched, changed in watches.touched(entries).items():
        results: dict[int, tuple[Changes, int]] = {}
        for waiting in list(watched.waiting):
            size_bytes_max = waiting.watch.size_bytes_max
            if size_bytes_max not in results:
                collector = Collector(waiting.watch)
                if not any(collector.add(*entry) for entry in changed):
                    collector.reach(now)
                results[size_bytes_max] = (collector.result(), collector.size_bytes)
            found, size_bytes = results[size_bytes_max]
            left_bytes -= size_bytes
            store.watches.end(waiting)
            # Without room for its changes a watch only gets its position, and reads the history next time.
            has_room = left_bytes >= 0 and not _is_slow(store, waiting.request)
            store.reply(waiting.request, found if has_room else Changes([], (*entries[0][:2], 0)))


def _refuse(store: StoreState, watches: RegionWatches) -> None:
    """Answer all watches of a region that this replica does not lead any more, or that has been split."""
    for waiting in watches.all():
        store.watches.end(waiting)
        store.reply(waiting.request, _refusal(store, waiting.request))


def _refusal(store: StoreState, request: Request) -> RegionError:
    peer = store.awake.get(request.region_id)
    if peer is None:
        if request.region_id in store.peers:
            return NotLeader(request.region_id, None)
        return RegionNotFound(request.region_id, store.store_id)
    try:
        check(peer, store.store_id, request, store.region_map)
    except RegionError as error:
        error.__traceback__ = None
        return error
    return ServerIsBusy(f"region {request.region_id} has changed; ask again", 1)


def tick_watches(store: StoreState) -> None:
    """Answer the watches whose time is up, and those whose replica is gone or has lost its leadership."""
    for waiting in store.watches.due(store.now_ms):
        store.watches.end(waiting)
        peer = store.peers.get(waiting.request.region_id)
        if peer is None or not peer.is_leader or peer.region.epoch.version != waiting.request.version:
            store.reply(waiting.request, _refusal(store, waiting.request))
        else:
            store.reply(waiting.request, Changes([], position_at(peer.region.epoch, peer.applied_index + 1)))
    notify_watches(store, list(store.watches.regions), {})


def close_watches(store: StoreState) -> None:
    """Answer all watches, because the store stops."""
    close_feeds(store)
    for watches in list(store.watches.regions.values()):
        for waiting in watches.all():
            store.watches.end(waiting)
            store.reply(waiting.request, StoreClosing())


# ------------------------------------------------ the history's end


def is_unwatched(store: StoreState, replica: Peer | Hibernated) -> bool:
    """True for the leader of a region whose changes are recorded although no watch asks for them any more."""
    history = replica.history
    return (
        history is not None
        and replica.is_leader
        and not history.is_ending
        and replica.region.merge is None
        and replica.region.id not in store.watches.regions
        and store.now_ms - history.asked_ms >= store.config.raftstore.watch_history_time_ms
    )


def tend_histories(store: StoreState) -> None:
    """Drop what is too old from the histories, and end the recording of regions that no watch asks for any more."""
    for peer in store.awake.values():
        history = peer.history
        if history is None or peer.install is not None:
            continue
        _drop_old(store, peer, history)
        if is_unwatched(store, peer):
            with suppress(ServerIsBusy):
                propose_record(peer, OFF)
                history.is_ending = True
                store.touched.add(peer.region.id)


def _drop_old(store: StoreState, peer: Peer, history: History) -> None:
    config = store.config.raftstore
    if history.unparted_bytes and store.now_ms - history.part_began_ms >= config.watch_history_time_ms // PARTS:
        history.close_part(store.now_ms)
    batch = store.engine.batch()
    before_ms = store.now_ms - config.watch_history_time_ms
    drop_outdated(history, peer.region.id, config.watch_history_size_bytes, before_ms, store.engine, {}, batch)
    if len(batch):
        store.engine.write(batch)
