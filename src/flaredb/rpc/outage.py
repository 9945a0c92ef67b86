"""Logs the begin and the end of an outage, instead of every failure in between."""

import logging

from flaredb.rpc.log_event import log_event


class Outage:
    """State of one service: it logs only changes between working and failing."""

    __slots__ = ("_kind", "_log", "_what")

    def __init__(self, log: logging.Logger, what: str) -> None:
        self._log = log
        self._what = what
        self._kind: type | None = None
        """Type of the last failure; None while the service works."""

    def failed(self, reason: object) -> None:
        """Note a failure. More failures with the same type of ``reason`` are not logged until ``recovered``."""
        if self._kind is not type(reason):
            self._kind = type(reason)
            log_event(
                self._log, logging.WARNING, f"{self._what} failed, trying again until it works", error=str(reason)
            )

    def recovered(self) -> None:
        """Note that the service works."""
        if self._kind is not None:
            self._kind = None
            log_event(self._log, logging.INFO, f"{self._what} works again")
