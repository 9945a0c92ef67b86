"""Watches, and the recorded changes that they read."""
