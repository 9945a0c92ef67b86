"""What all transactions of a client share: TxnCore, and its parts, each of which has one owner.

See docs/design/cores.md#owners.
"""
