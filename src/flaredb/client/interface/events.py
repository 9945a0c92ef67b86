"""The changes that a watch reports. Programs that do not watch start without them."""

from flaredb.client.core.txn.events import CommitEvent, position_of

__all__ = ["CommitEvent", "position_of"]
