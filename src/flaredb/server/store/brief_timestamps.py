"""The core's brief requests for a timestamp go on a stream to PD, which costs both sides less than a call."""

from collections.abc import Callable
from functools import partial

from flaredb.model.signed_timestamps import unverified
from flaredb.rpc.pd import PdClient
from flaredb.rpc.timestamps import Timestamps
from flaredb.store.messages import AskTimestamp, Input, TimestampGranted
from flaredb.store.txn.pd_time import ASK_AGAIN_MS


class BriefTimestamps:
    """The stream is opened by the first request. None is retried here: the core asks again."""

    def __init__(self, pd: PdClient, submit: Callable[[Input], None]) -> None:
        self._stream, self._submit = Timestamps(pd), submit

    def ask(self, request: AskTimestamp) -> None:
        """Submit TimestampGranted, if PD answers."""
        self._stream.ask(partial(self._grant, request.number), ASK_AGAIN_MS)

    def close(self) -> None:
        """End the stream."""
        self._stream.close()

    def _grant(self, number: int, ts: object) -> None:
        if type(ts) is int:
            spare = max(unverified(self._stream.response.signed_ts) - ts, 0)
            self._submit(TimestampGranted(number, ts, signing_key=None, spare=spare))
