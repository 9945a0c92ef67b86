"""Moves and large numbers of regions."""
