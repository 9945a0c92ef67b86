"""The releases that run together with this one, and the words with which an older one is refused.

See docs/design/deploy.md#releases.
"""

import re

RELEASE = "0.12"
"""This release, as a client names it to the stores."""

OLDEST_RELEASE = "0.11"
"""The release before this one. Processes of earlier ones are refused."""

STORE_VERSION = "6.5.4"
"""The version with which stores register, and which they tell clients: that of the TiKV whose protocol they speak.

Clients of 0.11 choose their requests by it, so it must not fall.
"""

UPGRADE_ADVICE = (
    f"upgrade it to {OLDEST_RELEASE} first, or stop all servers and programs, and start them with the new release "
    "(docs/upgrades.md)"
)
"""Old servers search a refusal for the words that say that they were removed, or that their directory is a copy, and
then mark that directory. So a refusal for age must never have those words."""


def refusal_of(who: str, release: str = "") -> str:
    """The text with which a process is refused for its age. ``release`` is its own, if that is known."""
    which = f"FlareDB {release}" if release else f"a release before FlareDB {OLDEST_RELEASE}"
    return f"{who} runs {which}, which is too old: {UPGRADE_ADVICE}"


def is_too_old(release: str) -> bool:
    """True for the number of a release that is refused."""
    return version_numbers(release) < version_numbers(OLDEST_RELEASE)


def is_old_store(version: str) -> bool:
    """True for a version below STORE_VERSION. A store of 0.11 tells that of the cluster's oldest store; TiKV none."""
    return bool(version) and version_numbers(version) < version_numbers(STORE_VERSION)


def version_numbers(version: str) -> list[int]:
    """The key by which versions sort: 0.10 comes after 0.9."""
    return [int(number) for number in re.findall(r"[0-9]{1,9}", version)[:3]]
