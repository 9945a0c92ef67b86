"""The rates to which an operator has limited clients (docs/design/load.md#fair-queue)."""

from msgspec import Struct

CLIENT_LIMITS = "client-limits"
"""The name of the rule set (wire/rule_sets.py) whose data is a ClientLimits."""


class ClientLimit(Struct, frozen=True):
    """What one client gets from each store. 0: no limit."""

    requests_per_s: int = 0
    bytes_per_s: int = 0
    """Of the keys and values that it writes and reads."""


class ClientLimits(Struct, frozen=True):
    """All limits."""

    by_name: dict[str, ClientLimit] = {}
    """By the name in a certificate, by IP address, or as "anonymous"."""
