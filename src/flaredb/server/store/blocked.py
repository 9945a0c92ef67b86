"""Sends clients away while a sync blocks the event loop. They would otherwise wait until their deadlines."""

import logging

from flaredb.server.grpc.server import Http2Server
from flaredb.server.observe.logs import once_per
from flaredb.store.health.slow_disks import HANGING
from flaredb.store.messages import SLOW
from flaredb.store.store import Store

log = logging.getLogger(__name__)
_hangs = once_per(60)


def on_blocked(store: Store, clients: Http2Server, seconds: float) -> None:
    """Called in the syncer's thread. Clients stay unless other stores have had the time and the votes to take over."""
    waited_ms = int(seconds * 1000)
    if waited_ms < HANGING * store.speed.election_ms:
        return
    if any(len(replica.region.peers) > 2 for replica in list(store.peers.values())):
        clients.cut_off_clients()
    _hangs.log(log, logging.WARNING, SLOW, took_ms=waited_ms)
