"""Reads: when they are consistent, and how they run."""
