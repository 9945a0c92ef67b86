"""Decides whether a store may give up its data. Servers and the simulator run the same plans."""
