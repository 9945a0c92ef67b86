"""What disturbs a run: crashes, partitions, wrong clocks, failing zones, upgrades and random moves of replicas."""
