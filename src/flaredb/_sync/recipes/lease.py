"""Generated from recipes/aio/lease.py by scripts/gen_sync_calls.py: change that file instead."""

import contextlib
import logging
import os
import secrets

from flaredb import Database, Transaction
from flaredb._sync.interface.clients import run_optimistic
from flaredb._sync.recipes.calls import Txn, occupy, transaction_of, vacate
from flaredb.client.interface import BegunWork, check_exact_ttl, client_of
from flaredb.client.interface.plans import repeatable
from flaredb.errors import ClientError, ClusterChangedError, UndeterminedError
from flaredb.model.notation import readable_key
from flaredb.recipes.acquisition import Acquisition, WaitQueueKeys
from flaredb.recipes.arguments import check_at_least
from flaredb.recipes.errors import LeaseLostError as LeaseLostError
from flaredb.recipes.threads import Background, Db, Event, check_client, is_set_within
from flaredb.recipes.validity import Validity

log = logging.getLogger("flaredb.recipes.lease")

RETRY_S = 0.1
"""Pause after a renewal that failed."""

RENEWAL_S_MIN = 1.5
"""A renewal may take at least so long while the lease lasts: it needs three round trips."""

POLL_S = 1.0
"""Longest pause between two polls of the clocks. Timers stop while the machine sleeps."""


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
        self._validity = Validity(0)
        self._may_be_ours = False
        """Whether the key may name this holder."""
        self._pid = os.getpid()
        self._is_released = Event()
        self._renewals: Background | None = None
        self.is_left = False
        """Set after ``release``, which repeated interruptions can prevent. The renewals give the lease up then."""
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
        is_over = self._is_released.is_set() or self.lost.is_set() or self.is_left or self.is_inherited
        return not is_over and self._validity.is_above(0)

    @property
    def is_in_doubt(self) -> bool:
        """True if ``take`` may have succeeded, although it has not said so."""
        return self._may_be_ours and self._renewals is None

    def _new_validity(self) -> Validity:
        store = getattr(client_of(self._db), "store", None)  # of a client in memory
        return Validity(self._ttl, getattr(store, "now", None))

    def take(self) -> bool:
        """Try once to get the lease. Errors: ClientError; take again then, because it may have succeeded."""
        validity = self._new_validity()
        before, self._may_be_ours = self._may_be_ours, True
        try:
            result = occupy(self._db, self._key, self._value, self._ttl)
        except ClientError as error:
            self._may_be_ours = before or error.undetermined
            raise
        if result:
            self._validity = validity
            return True
        self._may_be_ours = result.previous == self._value
        return self._may_be_ours and self.renew()

    @staticmethod
    def take_any(
        db: Database, leases: list[Lease], queue: WaitQueueKeys | None, counter: bytes | None = None
    ) -> tuple[Lease | None, int]:
        """Like take, in one commit: see Acquisition. Returns the lease that it has got, and its token."""
        ttl, by_key = leases[0]._ttl, {lease._key: lease for lease in leases}
        acquisition = Acquisition({lease._key: lease._value for lease in leases}, check_exact_ttl(ttl), queue, counter)
        validity, may_be_written = leases[0]._new_validity(), True
        try:
            token = run_optimistic(db, acquisition.run)
        except ClientError as error:
            may_be_written = error.undetermined
            raise
        finally:
            if acquisition.key is not None and may_be_written:
                by_key[acquisition.key]._may_be_ours = True
        if acquisition.key is None:
            return None, 0
        lease = by_key[acquisition.key]
        lease._validity = validity
        return (lease, token) if validity.is_above(ttl / 2) or lease.renew() else (None, 0)

    def renew(self, timeout: float | None = None) -> bool:
        """Prolong the lease. False if it has ended. Errors: ClientError."""
        validity = self._new_validity()
        with BegunWork():
            if not self._db.compare_and_swap(self._key, self._value, self._value, ttl=self._ttl, timeout=timeout):
                return False
        self._validity = validity
        return True

    def keep(self) -> None:
        """Renew the lease in the background until it is released or lost."""
        self._renewals = Background(self._renew_on, "flaredb-lease")

    def _renew_on(self) -> None:
        try:
            self._renew_in_time()
            if self.is_left:
                self._is_released.set()
                self._vacate()
        finally:  # also if its task is cancelled
            if not self._is_released.is_set():
                log.warning("the lease %r is lost", self._key)
                self.lost.set()

    def _renew_in_time(self) -> None:
        """Returns when the lease is released or has ended. A wall clock that has jumped only brings a renewal on."""
        third_s, has_failed = self._ttl / 3, False
        while not (self.lost.is_set() or self.is_left):
            pause_s = RETRY_S if has_failed else min(POLL_S, max(0, self._validity.left_s - 2 * third_s))
            if is_set_within(self._is_released, pause_s):
                return
            if self._validity.is_above(2 * third_s):
                continue
            left_s = self._validity.left_s
            try:
                if left_s <= 0 or not self.renew(timeout=min(left_s, max(third_s, RENEWAL_S_MIN))):
                    return
                has_failed = False
            except Exception as error:
                if not has_failed:
                    is_foreign = not isinstance(error, ClientError)
                    log.warning("the lease %r could not be renewed: %s", self._key, error, exc_info=is_foreign)
                has_failed = True
                # Any other failure leaves the lease valid until it expires.
                if isinstance(error, ClusterChangedError) or not self._validity.is_above(0):
                    return

    def release(self) -> None:
        """Give the lease up, at the latest when it expires. A forked child leaves it to its parent."""
        if self.is_inherited:
            return
        self._is_released.set()
        if self._renewals is not None:
            self._renewals.join()
        self._vacate()

    def _vacate(self) -> None:
        if self._may_be_ours:
            with contextlib.suppress(ClientError), BegunWork(), repeatable():
                try:
                    vacate(self._db, self._key, self._value)
                except UndeterminedError:  # safe to repeat: no other holder has this value
                    vacate(self._db, self._key, self._value)

    # ------------------------------------------------ transactions

    def require(self, txn: Txn) -> None:
        """Let ``txn`` commit only while the lease lasts. Errors: LeaseLostError; those of transaction_of."""
        transaction_of(self._db, txn).join().add(self, self)
        self._check_held()

    def prepare(self, txn: Transaction) -> None:
        """Called when the commit begins. It compares the key's value, which a renewal does not change."""
        self._check_held()
        # One that has read nothing would repeat its commit after a conflict, which cannot bring the lease back.
        if (self._db if txn.start_ts else txn).get(self._key) != self._value:
            self.lost.set()
        self._check_held()
        txn.join().require_value(self._key, self._value)

    def _check_held(self) -> None:
        if not self.is_held:
            raise LeaseLostError(
                f"the transaction requires {readable_key(self._key)}, which is not held: it writes nothing"
            )
