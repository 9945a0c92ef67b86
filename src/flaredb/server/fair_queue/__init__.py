"""The fair queue shares a store between its clients, counts what each asks for, and keeps to their limits.

See docs/design/load.md#fair-queue.
"""
