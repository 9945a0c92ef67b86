"""Transactions in a store: latches, decisions when proposing, waits for locks.

What a command does is decided by flaredb.txn; here is when, and on which rows (docs/design/txn.md#deciding).
Each command that may write is a Pending in its region's RegionTxns, and passes these calls in this order:

1. ``intake.collect_txn`` queues it for the latches of its keys. Once it has them all, it is in ``RegionTxns.ready``.
2. ``deciding.decide_txns`` decides it when the step proposes its writes. There are three outcomes:
   Respond: it writes nothing. ``RegionTxns.drop`` releases its latches, and it is answered like a read.
   WaitFor: ``RegionTxns.wait`` or ``waiting.await_lock`` keeps it, and ``RegionTxns.resume`` brings it back to this
   step. If its time is up first, ``waiting.expire_waits`` ends the wait.
   Propose: its rows go into a log entry, and ``RegionTxns.proposed`` notes that. It keeps its latches.
3. Once that entry is applied or lost, the command is in ``RegionTxns.done``.
4. ``deciding.settle`` wakes the waiters for the locks that it has removed, and then releases its latches. This must
   follow the write to the engine, or the next command on these keys would be decided on old rows.

If the replica can no longer serve, ``RegionTxns.take_waiting`` removes all commands that are not proposed.
"""
