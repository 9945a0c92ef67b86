"""The protocol between stores, which the members of PD speak too (specs/004-multi-raft/contracts/store-frames.md)."""
