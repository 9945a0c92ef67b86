"""What disturbs a run: crashes, partitions, wrong clocks, failing zones and random moves of replicas."""
