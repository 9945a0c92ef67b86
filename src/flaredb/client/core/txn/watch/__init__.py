"""Watches of a database. What they return is in ../events.py."""
