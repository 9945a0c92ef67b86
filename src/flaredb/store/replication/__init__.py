"""What connects a replica to its Raft group: the log, messages, membership and leadership."""
