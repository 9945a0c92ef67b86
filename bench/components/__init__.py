"""One component at a time: the store, Raft, PD and the simulator."""
