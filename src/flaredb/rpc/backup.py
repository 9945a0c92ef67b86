"""The tool's side of a backup's stream with one store (wire/backup_stream.py)."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

from flaredb.model.errors import FlareDBError
from flaredb.rpc.channels import open_channel
from flaredb.rpc.connection import Stream
from flaredb.rpc.errors import RpcError
from flaredb.security.tls import NO_TLS, Tls
from flaredb.wire.backup_stream import BACKUP_PATH, Failed, Read, Request, RowsChunk, encode_request, read_frame

ANSWER_TIMEOUT_S = 10.0
CONNECT_TIMEOUT_S = 3.0


class BackupFailed(FlareDBError):
    """A store does not answer, or could not do what was asked; another attempt may succeed."""

    retryable = True


class BackupDenied(FlareDBError):
    """The caller lacks the right to make a backup."""


class StoreBackup:
    """One stream. When it is closed, the store forgets its view of the rows and lets writes go on."""

    def __init__(self, store_id: int, address: str, tls: Tls = NO_TLS) -> None:
        self._name = f"store {store_id} at {address}"
        self._channel = open_channel(address, tls)
        self._call = self._channel.stream_stream(BACKUP_PATH)()

    async def close(self) -> None:
        """End the stream."""
        self._call.cancel()
        await self._channel.close()

    async def connect(self) -> None:
        """Wait until the store has taken the connection. Errors: BackupFailed after CONNECT_TIMEOUT_S."""
        try:
            await asyncio.wait_for(self._channel.connect(wait_for_ready=True), CONNECT_TIMEOUT_S)
        except TimeoutError as late:
            raise BackupFailed(f"{self._name} cannot be reached") from late

    async def ask(self, request: Request) -> Any:
        """Send a request and return its answer. Errors: BackupFailed."""
        async with self._patience():
            await self._send(request)
            return await self._receive()

    async def read(self, part: Read) -> AsyncIterator[RowsChunk]:
        """Rows of the store's view. Errors: BackupFailed."""
        async with self._patience():
            await self._send(part)
        while True:
            async with self._patience():
                received = await self._receive()
            if not isinstance(received, RowsChunk):
                return
            yield received

    def _patience(self) -> _Patience:
        return _Patience(self._name, self._call.stream)

    async def _send(self, request: Request) -> None:
        await self._call.write(encode_request(request))

    async def _receive(self) -> Any:
        data = await self._call.read()
        if data is None:
            raise BackupFailed(f"{self._name} ended the stream")
        received = read_frame(data)
        if isinstance(received, Failed):
            raise BackupFailed(f"{self._name}: {received.reason}")
        return received


class _Patience:
    """Context manager: limits the time without progress, and turns errors of the connection into BackupFailed."""

    def __init__(self, name: str, stream: Stream) -> None:
        self._name = name
        self._stream = stream
        self._timeout = asyncio.timeout(ANSWER_TIMEOUT_S)

    async def __aenter__(self) -> None:
        await self._timeout.__aenter__()
        self._poll(self._stream.arriving())

    def _poll(self, before: tuple[int, int] | None) -> None:
        loop, arrived = asyncio.get_running_loop(), self._stream.arriving()
        if arrived != before and not self._timeout.expired():
            self._timeout.reschedule(loop.time() + ANSWER_TIMEOUT_S)
        self._timer = loop.call_later(ANSWER_TIMEOUT_S / 10, self._poll, arrived)

    async def __aexit__(self, kind: Any, error: BaseException | None, trace: Any) -> None:
        self._timer.cancel()
        try:
            await self._timeout.__aexit__(kind, error, trace)
        except TimeoutError as late:
            raise BackupFailed(f"{self._name} did not answer within {ANSWER_TIMEOUT_S:g} s") from late
        if isinstance(error, RpcError):
            if error.is_denied:
                raise BackupDenied(f"{self._name} refuses the backup: {error}") from error
            raise BackupFailed(f"{self._name} does not answer: {error}") from error
