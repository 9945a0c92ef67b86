"""FlareDB against itself, with one thing changed."""
