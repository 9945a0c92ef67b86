"""Encoding of a PD member's release. Its hello and its record have it in the high bits of the process's token.

Only releases with a feature of Sign.MEMBER_RELEASE can be told apart. A further one needs a field in MemberRecord.
"""

from __future__ import annotations

from random import Random

from flaredb.model.features import Feature, Release

_TOKENS_ABOVE = {Feature.PD_RIGHTS.release: 1 << 62, Feature.PD_LOGGED_RANGES.release: (1 << 62) + (1 << 61)}


def new_member_token(rng: Random) -> int:
    """A random token for a member of this release."""
    return max(_TOKENS_ABOVE.values()) + rng.getrandbits(60) + 1


def release_in(token: int) -> Release:
    """The oldest release that a member with this token can have."""
    return max((release for release, floor in _TOKENS_ABOVE.items() if token > floor), default=Feature.BASE.release)
