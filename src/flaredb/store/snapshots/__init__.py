"""Snapshots of regions: sent to other replicas, and installed here."""
