"""Transactions in a store: latches, decisions when proposing, waits for locks.

What a command does is decided by flaredb.txn; here is when, and on which rows (docs/design/txn.md#deciding).
"""
