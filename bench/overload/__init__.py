"""More calls than the cluster can serve."""
