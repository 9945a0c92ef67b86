"""What every mechanism asks of the cluster: requests to many regions, the stores' version, and times of expiry."""
