"""Whole applications, beside PostgreSQL or etcd."""
