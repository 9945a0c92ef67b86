"""Splits and merges: what changes the range of a region."""
