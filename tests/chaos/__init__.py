"""Real processes under real faults: docs/internals/faults.md."""
