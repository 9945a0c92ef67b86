"""The labels that say where a store or a member of PD runs."""

from __future__ import annotations

from collections.abc import Iterable

ZONE_LABEL = "zone"
HOST_LABEL = "host"


def label_value(labels: Iterable[tuple[str, str]], name: str) -> str:
    """The value of a label, "" if it is missing. Case is ignored."""
    return next((value.lower() for key, value in labels if key.lower() == name.lower()), "")
