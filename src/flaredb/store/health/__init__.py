"""Notices that a store is slow or a region is stuck, and keeps leaders away from slow stores (docs/adr/0050)."""
