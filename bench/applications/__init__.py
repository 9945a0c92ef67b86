"""Whole applications, beside PostgreSQL."""
