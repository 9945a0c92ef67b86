"""Admission under overload: new work takes a permit, and waits at a concurrency limiter (ADR 109)."""
