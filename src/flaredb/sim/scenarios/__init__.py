"""The phases after a run, each of which checks service under one kind of fault on a cluster of its own."""
