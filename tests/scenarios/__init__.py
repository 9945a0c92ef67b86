"""Real bugs of other systems, R1 to R16, played step by step, with and without guards: docs/internals/faults.md."""
