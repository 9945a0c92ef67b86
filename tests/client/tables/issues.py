"""The records and declarations that the tests of tables share."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

import flaredb

MONDAY = datetime(2026, 1, 5, tzinfo=UTC)
INDEXES = {
    "slug": flaredb.Unique("slug"),
    "by_state": ("project", "state", "created"),
    "by_label": ("project", flaredb.Each("labels")),
}


@dataclass
class Issue:
    project: str
    number: int
    slug: str | None = None
    state: str = "open"
    created: datetime = MONDAY
    labels: list[str] = field(default_factory=list)
    votes: int = 0


def issue(number, **fields):
    usual = {"project": "web", "slug": f"s{number}", "created": MONDAY + timedelta(hours=number)}
    return Issue(number=number, **usual | fields)


def declare(db, indexes=INDEXES, record=Issue, name="issues"):
    return db.table(name, record, key=("project", "number"), indexes=indexes)


def numbers(records):
    return [record.number for record in records]
