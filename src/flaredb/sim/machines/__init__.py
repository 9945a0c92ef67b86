"""The simulated cluster: processes that run the real cores, their disks, and the network between them."""
