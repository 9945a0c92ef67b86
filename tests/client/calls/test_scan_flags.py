"""Text, as from a query string, is no flag of a scan."""

from dataclasses import dataclass

import pytest

from flaredb.testing import MemoryDatabase


@dataclass
class User:
    name: str
    city: str


@pytest.mark.parametrize("call", ["scan", "page"])
def test_text_does_not_reverse_a_list(call):
    with MemoryDatabase() as db:
        users = db.table("users", User, key="name", indexes={"by_city": "city"})
        users.put(User("ada", "London"))
        for source in db, users, users.index("by_city"):
            with pytest.raises(TypeError, match="reverse must be True or False, not 'false'"):
                list(getattr(source, call)(reverse="false"))
        assert list(db.scan(reverse=1)) == list(db.scan(reverse=None))[::-1]
