"""The simulated operating system: processes with clocks and cores, event loops, threads, TCP and disks."""
