"""What runs plans: the driver that does their I/O, and the threads and event loops of synchronous clients."""
