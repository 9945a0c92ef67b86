"""Money moves between accounts in several regions while faults are played: none may be lost or made.

Tellers transfer, and each transfer also writes a note of itself. Auditors sum all accounts, in snapshots and in
transactions that only read, and look for the last transfers that had been acknowledged before. In the end the notes
must explain every balance.
"""

import random
from functools import partial
from typing import Any

from tests.chaos.history import Outcome
from tests.chaos.load import REGION_LETTERS
from tests.chaos.workload import Setting, Workload
from tests.patience import HANG_S

ACCOUNTS = [b"%b-account/%02d" % (letter.encode(), number) for letter in REGION_LETTERS for number in range(4)]
OPENING_BALANCE = 100
TOTAL = OPENING_BALANCE * len(ACCOUNTS)
TELLERS = 3
LOCKING_AUDIT_SHARE = 0.15
"""Such an audit stops all tellers."""
KEPT_SNAPSHOTS, SNAPSHOT_EVERY_S = 3, 5.0


class Bank(Workload):
    KINDS = ("transfer", "audit")

    def __init__(self, setting: Setting) -> None:
        self._acknowledged: dict[str, bytes] = {}
        """Key of the last acknowledged transfer of each teller."""
        tellers = [(f"teller-{number}", self._run_teller) for number in range(TELLERS)]
        super().__init__(setting, [*tellers, ("auditor", self._run_auditor), ("historian", self._run_historian)])

    def _prepare(self) -> None:
        self.db.put_many(dict.fromkeys(ACCOUNTS, b"%d" % OPENING_BALANCE), timeout=HANG_S)

    def _check_end(self, now: Any) -> None:
        noted = dict(now.items(b"t-transfer/"))
        self._check_notes(noted)
        expected = dict.fromkeys(ACCOUNTS, OPENING_BALANCE)
        for source, target, amount in map(bytes.split, noted.values()):
            expected[source] -= int(amount)
            expected[target] += int(amount)
        balances = {key: int(value) for key, value in now.get_dict(ACCOUNTS).items()}
        assert balances == expected, f"the transfers explain {expected}, not {balances}"

    def _run_teller(self, name: str, chance: random.Random) -> None:
        number = 0
        while self._goes_on():
            number += 1
            note = b"t-transfer/%b/%06d" % (name.encode(), number)
            work = partial(_move, note, *chance.sample(ACCOUNTS, 2), chance.randint(1, 9), chance.random() < 0.5)
            if self._attempt("transfer", self._transact, work, chance, note=note)[0] is Outcome.DONE:
                self._acknowledged[name] = note

    def _run_auditor(self, _name: str, chance: random.Random) -> None:
        while self._goes_on():
            acknowledged = list(self._acknowledged.values())
            kind = "locking audit" if chance.random() < LOCKING_AUDIT_SHARE else "audit"
            outcome, seen = self._attempt(kind, self._audit, kind != "audit", acknowledged, chance)
            if outcome is Outcome.DONE:
                balances, notes = seen
                assert sum(map(int, balances)) == TOTAL, f"the sum of this {kind} is not {TOTAL}: {balances}"
                assert None not in notes, f"a later {kind} does not see all of {acknowledged}: {notes}"

    def _run_historian(self, _name: str, _chance: random.Random) -> None:
        """Keeps several snapshots open through faults, and reads them again before it closes them."""
        kept: list[tuple[Any, list[bytes]]] = []
        while True:
            snapshot = self.db.snapshot()
            outcome, balances = self._attempt("old snapshot", snapshot.get_many, ACCOUNTS)
            if outcome is Outcome.DONE:
                kept.append((snapshot, balances))
            if len(kept) > KEPT_SNAPSHOTS:
                oldest, before = kept.pop(0)
                with oldest:
                    outcome, balances = self._attempt("old snapshot", _scan_balances, oldest)
                assert outcome is not Outcome.DONE or balances == before, f"a snapshot had {before}, now {balances}"
            if self._stop.wait(SNAPSHOT_EVERY_S):
                return

    def _audit(self, locks: bool, acknowledged: list[bytes], chance: random.Random) -> Any:
        """What a transaction has read counts only once it has committed."""
        read = _lock_balances if locks else chance.choice([_scan_balances, lambda txn: txn.get_many(ACCOUNTS)])

        def work(txn: Any) -> Any:
            return read(txn), txn.get_many(acknowledged)

        if locks or chance.random() < 0.5:
            return self._transact(work, chance, pessimistic=locks or None)
        with self.db.snapshot() as now:
            return work(now)


def _move(note: bytes, source: bytes, target: bytes, amount: int, for_update: bool, txn: Any) -> None:
    read = txn.get_for_update if for_update else txn.get
    txn.put(source, b"%d" % (int(read(source)) - amount))
    txn.put(target, b"%d" % (int(read(target)) + amount))
    txn.put(note, b"%b %b %d" % (source, target, amount))


def _lock_balances(txn: Any) -> list[bytes]:
    return [txn.get_for_update(key) for key in ACCOUNTS]


def _scan_balances(txn: Any) -> list[bytes]:
    return [value for letter in REGION_LETTERS for _, value in txn.items(b"%b-account/" % letter.encode())]
