"""One transaction's state: what it has read and written, and its attempt to commit. Nothing here sends a request."""
