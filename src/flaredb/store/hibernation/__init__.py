"""Idle regions hibernate: they get no ticks and send no heartbeats."""
