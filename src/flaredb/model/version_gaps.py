"""Times for which a range of keys lacks its transactional versions, because a restore has replaced them.

See docs/design/backups.md#restores.
"""

from typing import NamedTuple


class VersionGap(NamedTuple):
    """The versions of these users' keys do not show what readers saw at the timestamps [since, until]."""

    start_key: str
    end_key: str
    """Both in lower-case hexadecimal, which sorts as the keys do. Empty: no bound."""

    since: int
    until: int

    def within(self, start_key: str, end_key: str) -> VersionGap | None:
        """The part in a range; None if there is none."""
        start, end = max(start_key, self.start_key), min(end_key or self.end_key, self.end_key or end_key)
        return None if end and start >= end else self._replace(start_key=start, end_key=end)
