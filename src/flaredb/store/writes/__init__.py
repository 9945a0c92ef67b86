"""Raw writes: their limits, their way into the log, and what they do to rows."""
