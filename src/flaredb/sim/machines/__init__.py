"""The simulated cluster: the real servers and clients in processes of the simulated system, and what watches them."""
