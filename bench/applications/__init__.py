"""Whole applications, beside other databases."""
