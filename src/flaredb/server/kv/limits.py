"""Settings of the KV service. They bound all of its queues."""

from typing import Literal

from flaredb.model.errors import ConfigError
from flaredb.model.limits import KEY_SIZE_BYTES_MAX, MIB
from flaredb.support.lazy_dataclasses import dataclass

ScanErrors = Literal["auto", "status", "region-error"]


@dataclass(frozen=True, slots=True)
class KvServiceSettings:
    """Queue limits of the KV service, and how it reports errors to TiKV's old clients."""

    key_size_bytes_max: int = KEY_SIZE_BYTES_MAX
    """Longest key of a write."""

    raw_scan_region_error: ScanErrors = "auto"
    """How a unary RawScan reports region errors: as gRPC status UNAVAILABLE, in the response, or (auto) whichever the
    client understands."""

    unary_calls_max: int = 8192
    """Unary calls that may wait for the store; further ones are answered ServerIsBusy."""

    unary_bytes_max: int = 256 * MIB
    """Request bytes of waiting unary calls. A larger call is accepted when no other call waits."""

    stream_requests_max: int = 4096
    """Unanswered requests of one BatchCommands stream. At this number the server reads no further frame."""

    stream_bytes_max: int = 32 * MIB
    """Bytes of unanswered requests of one BatchCommands stream, with the same effect."""

    stream_unwritten_bytes_max: int = 16 * MIB
    """Unsent responses of one BatchCommands stream, with the same effect."""

    empty_delay_ms_max: int = 10_000
    """Longest delay of an Empty command; longer requested delays are shortened to this."""

    def __post_init__(self) -> None:
        for name in self.__slots__:
            value = getattr(self, name)
            if isinstance(value, int) and value < 1:
                raise ConfigError(f"{name} must be at least 1, not {value}")
        if self.raw_scan_region_error not in ("auto", "status", "region-error"):
            raise ConfigError(
                f"raw_scan_region_error must be auto, status or region-error, not {self.raw_scan_region_error!r}"
            )
