"""What every mechanism asks of the cluster: requests to many regions, the stores' features, and times of expiry."""
