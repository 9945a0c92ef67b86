"""A transaction's own locks before its commit: how it takes them, keeps them alive, and releases them."""
