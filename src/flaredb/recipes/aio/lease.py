"""A key that belongs to one holder as long as it renews it. Lock, Election and Semaphore are made of leases."""

from __future__ import annotations

import contextlib
import logging
import os
import secrets
import time

from flaredb.client.txn.aio_transaction import Transaction
from flaredb.errors import ClientError, ClusterChangedError, UndeterminedError
from flaredb.recipes.aio.calls import Txn, occupy, transaction_of, vacate
from flaredb.recipes.aio.tasks import Background, Db, Event, check_client, is_set_within
from flaredb.recipes.arguments import check_at_least
from flaredb.recipes.conditions import require_value
from flaredb.recipes.errors import LeaseLostError as LeaseLostError

log = logging.getLogger(__name__)

RETRY_S = 0.1
"""Pause after a renewal that failed."""


class Lease:
    """The key's value names the holder and expires after ``ttl`` seconds. The holder renews it in the background.

    Invariant: while ``is_held``, the key has expired only if clocks are wrong (docs/recipes.md).
    """

    def __init__(self, db: Db, key: bytes, ttl: float, name: bytes = b"") -> None:
        check_at_least(1, ttl=ttl)
        self._db = check_client(db)
        self._key = key
        self._ttl = ttl
        self._value = secrets.token_hex(16).encode() + name
        self._until_s = 0.0
        self._may_be_ours = False
        """Whether the key may name this holder."""
        self._pid = os.getpid()
        self._is_released = Event()
        self._renewals: Background | None = None
        self.lost = Event()
        """Set once the lease has ended without being released."""

    @staticmethod
    def name_in(value: bytes) -> bytes:
        """The name of the holder in the key's value."""
        return value[32:]

    @property
    def is_inherited(self) -> bool:
        """True in a forked child: the lease is its parent's."""
        return self._pid != os.getpid()

    @property
    def is_held(self) -> bool:
        """Whether the holder may still rely on the lease."""
        is_over = self._is_released.is_set() or self.lost.is_set() or self.is_inherited
        return not is_over and time.monotonic() < self._until_s

    @property
    def is_in_doubt(self) -> bool:
        """True if ``take`` may have succeeded, although it has not said so."""
        return self._may_be_ours and self._renewals is None

    async def take(self) -> bool:
        """Try once to get the lease. Errors: ClientError; take again then, because it may have succeeded."""
        began_s = time.monotonic()
        before, self._may_be_ours = self._may_be_ours, True
        try:
            result = await occupy(self._db, self._key, self._value, self._ttl)
        except ClientError as error:
            self._may_be_ours = before or error.undetermined
            raise
        if result:
            self._until_s = began_s + self._ttl
            return True
        self._may_be_ours = result.previous == self._value
        return self._may_be_ours and await self.renew()

    async def renew(self, timeout: float | None = None) -> bool:
        """Prolong the lease. False if it has ended. Errors: ClientError."""
        began_s = time.monotonic()
        if not await self._db.compare_and_swap(self._key, self._value, self._value, ttl=self._ttl, timeout=timeout):
            return False
        self._until_s = began_s + self._ttl
        return True

    def keep(self) -> None:
        """Renew the lease in the background until it is released or lost."""
        self._renewals = Background(self._renew_on, "flaredb-lease")

    async def _renew_on(self) -> None:
        pause_s = self._ttl / 3
        while not await is_set_within(self._is_released, pause_s):
            left_s = self._until_s - time.monotonic()
            try:
                is_held = left_s > 0 and await self.renew(timeout=min(left_s, self._ttl / 3))
                pause_s = self._ttl / 3
            except ClientError as error:
                if pause_s != RETRY_S:
                    log.warning("the lease %r could not be renewed: %s", self._key, error)
                # Any other failure leaves the lease valid until it expires.
                is_held, pause_s = not isinstance(error, ClusterChangedError), RETRY_S
            if not is_held:
                self.lost.set()
                return

    async def release(self) -> None:
        """Give the lease up, at the latest when it expires. A forked child leaves it to its parent."""
        if self.is_inherited:
            return
        self._is_released.set()
        if self._renewals is not None:
            await self._renewals.join()
        if self._may_be_ours:
            with contextlib.suppress(ClientError):
                try:
                    await vacate(self._db, self._key, self._value)
                except UndeterminedError:  # safe to repeat: no other holder has this value
                    await vacate(self._db, self._key, self._value)

    # ------------------------------------------------ transactions

    def require(self, txn: Txn) -> None:
        """Let ``txn`` commit only while the lease lasts. Errors: LeaseLostError; those of transaction_of."""
        transaction_of(self._db, txn)._partners[self] = self
        self._check_held()

    async def prepare(self, txn: Transaction) -> None:
        """Called when the commit begins. It compares the key's value, which a renewal does not change."""
        self._check_held()
        # One that has read nothing would repeat its commit after a conflict, which cannot bring the lease back.
        if await (self._db if txn.start_ts else txn).get(self._key) != self._value:
            self.lost.set()
        self._check_held()
        require_value(txn._operations.txn, self._key, self._value)

    def _check_held(self) -> None:
        if not self.is_held:
            raise LeaseLostError(f"the transaction requires {self._key!r}, which is not held: it writes nothing")
