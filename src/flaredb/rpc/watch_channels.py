"""The connections on which the watches of one link wait.

Each watch occupies a stream, and a server allows only so many on a connection: a store 8,192, HAProxy 100. Watches take
at most half of those of the link's own connection, so that other calls always find room. Further ones get other
connections.
"""

import asyncio
import errno
from collections import Counter
from collections.abc import Callable

from flaredb.rpc.channels import Channel, ServerFull
from flaredb.rpc.connection import Stream


def is_at_limit(dial: OSError | None) -> bool:
    """True if a connection has failed because the server, or this process, has too many."""
    return isinstance(dial, ServerFull) or (dial is not None and dial.errno in (errno.EMFILE, errno.ENFILE))


class WatchChannels:
    """The waiting watches of one link, and the channels that were opened for them."""

    def __init__(self, watches_max: int, open_channel: Callable[[], Channel]) -> None:
        """``watches_max``: of one connection."""
        self._watches_max = watches_max
        self._open_channel = open_channel
        self._channel_of: dict[Stream, Channel] = {}
        self._counts: Counter[Channel] = Counter()
        self._extra: list[Channel] = []

    def __len__(self) -> int:
        return len(self._channel_of)

    def choose(self, shared: Channel) -> Channel:
        """A channel with room for one more watch. ``shared`` is the link's own, and has been connected."""
        counts = self._counts
        if counts[shared] < min(self._watches_max, shared.streams_max // 2):
            return shared
        for channel in self._extra:
            if counts[channel] < min(self._watches_max, shared.streams_max, channel.streams_max):
                return channel
        self._extra.append(self._open_channel())
        return self._extra[-1]

    def add(self, stream: Stream, channel: Channel) -> None:
        """Note a watch that has begun."""
        self._channel_of[stream] = channel
        self._counts[channel] += 1

    def remove(self, stream: Stream) -> None:
        """Forget a watch that has ended."""
        self._counts[self._channel_of.pop(stream)] -= 1

    def close_unused(self) -> None:
        """Close the extra channels on which no watch waits."""
        for channel in [channel for channel in self._extra if not self._counts[channel]]:
            self._extra.remove(channel)
            del self._counts[channel]
            channel.abort()

    async def close(self) -> None:
        """Close all extra channels."""
        for channel in self._extra:
            channel.abort()
        await asyncio.gather(*(channel.close() for channel in self._extra))
