"""A key that belongs to one holder as long as it renews it. Lock, Election and Semaphore are made of leases."""

from __future__ import annotations

import contextlib
import logging
import secrets
import threading
import time
from collections.abc import Callable
from typing import TypeVar

from flaredb.client.sync_calls import SyncCalls
from flaredb.errors import ClientError, ClusterChangedError, ConnectionError, UndeterminedError
from flaredb.recipes.arguments import check_at_least, check_client

T = TypeVar("T")

log = logging.getLogger(__name__)

RETRY_S = 0.1
"""Pause after a renewal that failed."""

LOOK_S_MIN, LOOK_S_MAX = 0.01, 0.25
"""First and longest pause between two attempts to get a lease."""


class LeaseLostError(Exception):
    """A lease has ended before it was released: others may have it, and may have done the same work meanwhile."""


class Lease:
    """The key's value names the holder and expires after ``ttl`` seconds. A thread of the holder renews it.

    Invariant: while ``is_held``, the key has expired only if clocks are wrong (docs/recipes.md).
    """

    def __init__(self, db: SyncCalls, key: bytes, ttl: int, name: bytes = b"") -> None:
        check_at_least(1, ttl=ttl)
        self._db = check_client(db)
        self._key = key
        self._ttl = ttl
        self._value = secrets.token_hex(16).encode() + name
        self._until_s = 0.0
        self._may_be_ours = False
        """Whether the key may name this holder."""
        self._is_released = threading.Event()
        self._thread: threading.Thread | None = None
        self.lost = threading.Event()
        """Set once the lease has ended without being released."""

    @staticmethod
    def name_in(value: bytes) -> bytes:
        """The name of the holder in the key's value."""
        return value[32:]

    @property
    def is_held(self) -> bool:
        """Whether the holder may still rely on the lease."""
        return not self._is_released.is_set() and not self.lost.is_set() and time.monotonic() < self._until_s

    def take(self) -> bool:
        """Try once to get the lease. Errors: ClientError; take again then, because it may have succeeded."""
        began_s = time.monotonic()
        before, self._may_be_ours = self._may_be_ours, True
        try:
            result = self._db.compare_and_swap(self._key, None, self._value, ttl=self._ttl)
        except ClientError as error:
            self._may_be_ours = before or error.undetermined
            raise
        if result:
            self._until_s = began_s + self._ttl
            return True
        self._may_be_ours = result.previous == self._value
        return self._may_be_ours and self.renew()

    def renew(self, timeout: float | None = None) -> bool:
        """Prolong the lease. False if it has ended. Errors: ClientError."""
        began_s = time.monotonic()
        if not self._db.compare_and_swap(self._key, self._value, self._value, ttl=self._ttl, timeout=timeout):
            return False
        self._until_s = began_s + self._ttl
        return True

    def keep(self) -> None:
        """Renew the lease in the background until it is released or lost."""
        self._thread = threading.Thread(target=self._renew_on, name="flaredb-lease", daemon=True)
        self._thread.start()

    def _renew_on(self) -> None:
        pause_s = self._ttl / 3
        while not self._is_released.wait(pause_s):
            left_s = self._until_s - time.monotonic()
            try:
                is_held = left_s > 0 and self.renew(timeout=min(left_s, self._ttl / 3))
                pause_s = self._ttl / 3
            except ClientError as error:
                if pause_s != RETRY_S:
                    log.warning("the lease %r could not be renewed: %s", self._key, error)
                # Any other failure leaves the lease valid until it expires.
                is_held, pause_s = not isinstance(error, ClusterChangedError), RETRY_S
            if not is_held:
                self.lost.set()
                return

    def release(self) -> None:
        """Give the lease up, at the latest when it expires."""
        self._is_released.set()
        if self._thread is not None:
            self._thread.join()
        if self._may_be_ours:
            with contextlib.suppress(ClientError):
                try:
                    self._db.compare_and_swap(self._key, self._value, None)
                except UndeterminedError:  # safe to repeat: no other holder has this value
                    self._db.compare_and_swap(self._key, self._value, None)


def wait_for(attempt: Callable[[], T | None], timeout: float | None) -> T | None:
    """Call ``attempt`` until it returns something, with growing pauses. None after ``timeout`` seconds.

    Errors: a ClientError that no repetition can cure. ConnectionError with ``never_connected``: after ``timeout``, or
    without one at once.
    """
    due_s = None if timeout is None else time.monotonic() + timeout
    pause_s = LOOK_S_MIN
    never = threading.Event()
    is_logged = False
    while True:
        unreached = None
        try:
            found = attempt()
        except ClientError as error:
            if isinstance(error, ConnectionError) and error.never_connected:
                unreached = error
            if not (error.retryable or error.undetermined) or (unreached and due_s is None):
                raise
            if not is_logged:
                log.warning("waiting for a lease, but the cluster does not answer: %s", error)
            found, is_logged = None, True
        if found is not None:
            return found
        if due_s is not None and time.monotonic() + pause_s > due_s:
            if unreached:
                raise unreached
            return None
        never.wait(pause_s)
        pause_s = min(2 * pause_s, LOOK_S_MAX)
