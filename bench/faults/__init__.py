"""Failing servers, slow disks and links, and clients that disturb others."""
