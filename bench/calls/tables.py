"""The records of the table that `spread` reads and writes."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from hashlib import blake2b

EPOCH = datetime(2020, 1, 1, tzinfo=UTC)


@dataclass
class Issue:
    """About 150 bytes."""

    project: str
    number: int
    slug: str
    state: str
    created: datetime
    title: str = "The page is slow when there are many issues"


def issue(number: int) -> Issue:
    """Every other one is open."""
    slug = blake2b(b"%d" % number, digest_size=8).hexdigest()
    return Issue("web", number, slug, "open" if number % 2 else "closed", EPOCH + timedelta(minutes=number))
