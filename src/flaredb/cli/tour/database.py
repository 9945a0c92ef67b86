"""The parts of the tour that use ``flaredb.open``: transactions, a watch, and values with a ttl."""

import contextlib

import flaredb
from flaredb.cli.tour.report import TourReport
from flaredb.cli.tour.state import TourFailed
from flaredb.errors import UndeterminedError

PREFIX, STOCK, HOLD, OFFER = b"shop/", b"shop/stock", b"shop/hold", b"shop/offer"
OPENING_STOCK = 5
HOLD_S, OFFER_S = 900, 1
PATIENCE_S = 30.0


class Shop:
    """Sells from a stock, and follows its own commits by one watch. All methods raise TourFailed for a mismatch."""

    def __init__(self, db: flaredb.Database, report: TourReport) -> None:
        self._db = db
        self._report = report
        self._sold = 0
        db.put(STOCK, b"%d" % OPENING_STOCK)
        self._watch = db.watch(prefix=PREFIX)

    def begin(self) -> None:
        """Sell once, and write two values that expire."""
        with self._report.part("database") as part:
            part.say(f"flaredb.open: {self._sell()}")
            self._expect(self._sale())
            part.say("a watch reported both changes as one commit")
            with self._db.transaction() as txn:
                txn.put(HOLD, b"ada", ttl=HOLD_S)
                txn.put(OFFER, b"half price", ttl=OFFER_S)
            part.say(f"two keys got a TTL: a hold expires in {HOLD_S} s, an offer in {OFFER_S} s")

    def go_on(self) -> None:
        """Verify that the watch and the ttls have lasted, and sell again."""
        with self._report.part("database") as part:
            self._expect({HOLD: b"ada", OFFER: b"half price"})
            self._expect({OFFER: None})
            part.say(self._sell())
            self._expect(self._sale())
            part.say("the same watch reported both keys, the offer's expiry and this order, each once")
            part.say(f"the offer is gone; the hold has {self._check_rows():.0f} s left")

    def verify(self) -> str:
        """Sell a last time, and describe the result in a line."""
        self._sell()
        self._expect(self._sale())
        self._check_rows()
        return f"{self._sold} orders, the stock and the hold are there; the watch missed nothing"

    def _sell(self) -> str:
        self._sold += 1

        def sell(txn: flaredb.Transaction) -> None:
            if txn.get(_order(self._sold)) is None:
                txn.increment(STOCK, -1)
                txn.put(_order(self._sold), b"tea")

        with contextlib.suppress(UndeterminedError):
            self._db.run_transaction(sell, timeout=PATIENCE_S)
        self._db.run_transaction(sell, timeout=PATIENCE_S)  # does nothing if the first has committed
        return f"one transaction wrote order {self._sold} and lowered the stock to {OPENING_STOCK - self._sold}"

    def _sale(self) -> dict[bytes, bytes | None]:
        return {_order(self._sold): b"tea", STOCK: b"%d" % (OPENING_STOCK - self._sold)}

    def _expect(self, changes: dict[bytes, bytes | None]) -> None:
        commit = self._watch.next_transaction(PATIENCE_S)
        found = [(event.key, event.value) for event in commit.events] if commit else []
        if found != sorted(changes.items()):
            raise TourFailed(f"the watch reported {found} instead of {changes}")

    def _check_rows(self) -> float:
        """Returns the seconds that the hold has left."""
        expected = {HOLD: b"ada", **{_order(number): b"tea" for number in range(1, self._sold)}, **self._sale()}
        rows, left_s = dict(self._db.items(PREFIX)), self._db.ttl(HOLD) or 0.0
        if rows != expected or not 0 < left_s < HOLD_S:
            raise TourFailed(f"the database has {rows} instead of {expected}; the hold has {left_s} s left")
        return left_s


def _order(number: int) -> bytes:
    return b"shop/order/%d" % number
