"""A client that may only read the accounts. It meets the locks of others, and also tries what it may not do."""

from flaredb.client.core.errors import RequestRefusedError
from flaredb.client.core.retry import is_denial
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.sim.checks.snapshot_isolation import Transaction
from flaredb.sim.workloads.transactions import TxnClient
from flaredb.sim.world import Violation

AUDITOR = "auditor"


class Auditor(TxnClient):
    """Its reads are checked like those of every transaction."""

    def _next(self) -> None:
        if not self.is_stopped:
            self.run(self._audit if self._rng.random() < 0.7 else self._exceed_grant, False, self._think)

    def _exceed_grant(self, _record: Transaction, _operations: TxnOperations) -> Plan[None]:
        what, account = self._rng.choice(("read", "lock", "write")), self._rng.choice(self._accounts)
        other = TxnOperations(self._core, what == "lock", None)
        try:
            yield from other.get(b"m/00") if what == "read" else other.put(account, self._value(1))
            yield from other.commit()
        except RequestRefusedError as error:
            if not is_denial(error):
                raise
        else:
            raise Violation(f"{self.name} could {what} a key without the right")
