"""Decides whether a store may give up its data."""
