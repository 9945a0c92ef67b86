"""Splits, moves and large numbers of regions."""
