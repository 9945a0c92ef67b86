"""The index by which background jobs and watches find changes and expiries by their time (docs/design/mvcc.md)."""
