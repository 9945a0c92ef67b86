"""What ``kv import`` and ``table import`` share: their options, the sources of text, and the run of the pipeline."""
