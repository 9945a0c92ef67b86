"""What releases promised: their public surface, and their data."""
