"""The comparison with etcd that `make bench` runs."""
