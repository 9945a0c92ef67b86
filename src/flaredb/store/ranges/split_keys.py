"""The rule by which every kind of split chooses its key (docs/design/regions.md#split-keys).

Keys that belong together have a common prefix. So if a run of sorted keys has those of two tenants, or two tables,
the neighbours in it that share the shortest prefix never belong to the same one, whatever the names are.
"""

from collections.abc import Sequence

from flaredb.model.keys import decode_memcomparable, encode_memcomparable, plain_key_from, shared_bytes, whole_key

NEAR, FAR = 1 / 8, 1 / 2
"""Distances from the wanted point, in units of a wanted piece."""

FIELD_BYTES_MIN = 2
"""A prefix must be so much shorter to be worth a far split. One byte less is only a rounder number."""


def choose(places: Sequence[tuple[float, int]]) -> int:
    """The index of the best place. Each is its distance from the wanted point, and its :func:`depth`."""
    nearest = min(distance for distance, _ in places)
    ranked = [(shared, distance, at) for at, (distance, shared) in enumerate(places)]
    near, far = (min(each for each in ranked if each[1] <= max(reach, nearest)) for reach in (NEAR, FAR))
    return far[2] if far[0] <= near[0] - FIELD_BYTES_MIN else near[2]


def depth(left: bytes, right: bytes) -> int:
    """The length of the prefix that the keys of two rows share, without the markers in encoded keys."""
    shared = shared_bytes(left, right)
    markers = right[8:shared:9]
    return shared - len(markers) + len(markers.lstrip(b"\xff"))


def bound_between(left: bytes, right: bytes) -> bytes:
    """The shortest prefix of ``right`` that is above ``left``; an encoded key if ``right`` is one.

    So it also precedes the keys of the same tenant or table that were not seen, or do not exist yet.
    Pre: ``left < split_point(right)``.
    """
    bound, whole = right[: shared_bytes(left, right) + 1], whole_key(right)
    try:
        decode_memcomparable(whole)
    except ValueError:
        return bound
    return encode_memcomparable(plain_key_from(bound)) if len(bound) <= len(whole) else bound
