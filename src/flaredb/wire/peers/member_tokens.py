"""The token of a member of PD. Members of 0.11 refuse one without these high bits while rights are on."""

from random import Random

_TOKENS_ABOVE = (1 << 62) + (1 << 61)


def new_member_token(rng: Random) -> int:
    """A random token for a member of this release."""
    return _TOKENS_ABOVE + rng.getrandbits(60) + 1
