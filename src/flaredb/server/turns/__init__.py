"""Stores take turns between clients, count what each asks for, and keep to the limits of operators (ADR 74)."""
