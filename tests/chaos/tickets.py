"""Write skew and phantoms: clients draw the next number, and write only keys that no other client writes.

Nothing but the check of their reads keeps two of them from drawing the same number.
"""

import random
from functools import partial
from typing import Any

from tests.chaos.workload import Setting, Workload

HIGHEST = {"drawer-0": b"c-highest", "drawer-1": b"t-highest"}
"""Where each client keeps the last number that it drew."""
TICKETS = b"k-ticket/"


class Tickets(Workload):
    KINDS = ("ticket",)

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting, [(name, self._run_drawer) for name in HIGHEST])

    def _check_end(self, now: Any) -> None:
        tickets = list(now.items(TICKETS))
        self._check_notes(note for _, note in tickets)
        for expected, (key, _) in enumerate(tickets, 1):
            assert _number(key) == expected, f"a number was drawn twice or left out: {key!r} is ticket {expected}"

    def _run_drawer(self, name: str, chance: random.Random) -> None:
        number = 0
        while self._goes_on():
            number += 1
            note = b"%b/%d" % (name.encode(), number)
            work = partial(_draw, HIGHEST[name], note, chance.random() < 0.5)
            self._attempt("ticket", self._transact, work, chance, note=note)


def _draw(own: bytes, note: bytes, by_scan: bool, txn: Any) -> None:
    if by_scan:
        drawn = [_number(key) for key, _ in txn.scan(prefix=TICKETS, reverse=True, limit=1)]
    else:
        drawn = [int(value) for value in txn.get_dict(HIGHEST.values()).values()]
    number = max(drawn, default=0) + 1
    txn.put_many({own: b"%d" % number, b"%b%08d/%b" % (TICKETS, number, note): note})


def _number(key: bytes) -> int:
    return int(key.split(b"/")[1])
