"""What ``ping`` makes of a refusal."""

from __future__ import annotations

from flaredb.client.core.errors import RequestRefusedError


def is_answer(error: RequestRefusedError) -> bool:
    """True if the store is there, and the key that ``ping`` reads is only outside this client's grants."""
    return "may not read key" in str(error)
