"""One component at a time: a store under the profiler, and PD."""
