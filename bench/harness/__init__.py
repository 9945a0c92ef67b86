"""What the benchmarks share: clusters to measure, load for them, and reporting."""
