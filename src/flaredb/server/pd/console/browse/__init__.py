"""The console's data browser (ADR 42)."""
