"""The reads of transactions, snapshots and single calls: what they see, fetch, cache and remember."""
