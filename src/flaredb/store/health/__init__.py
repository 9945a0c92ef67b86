"""Notices that a store is slow or a region is stuck, and keeps leaders away from slow stores.

See docs/design/leaders.md#slow-disks.
"""
