"""A read as a store makes it."""

from flaredb.raft import RawNode, ReadState


def read(node: RawNode, context: bytes) -> None:
    """Confirm it at once if the node has a lease, and otherwise ask for a round."""
    if node.in_lease() and node.commit_to_current_term():
        node.raft.read_states.append(ReadState(node.committed, context))
    else:
        node.read_index(context)
