"""``flaredb kv check-table`` needs no code of the application."""

import json

from flaredb.testing import MemoryDatabase
from flaredb.tuples import pack
from tests.client.tables.issues import declare, issue


def test_a_table_is_checked_against_its_indexes(rig):
    with MemoryDatabase(rig.store) as db:
        declare(db.view("app/")).put_many([issue(1, labels=["a"]), issue(2)])
        assert rig.done("check-table", "issues", "--view", "app/").splitlines() == [
            "table 'issues': 2 rows",
            "index 'slug': 2 entries",
            "index 'by_state': 2 entries",
            "index 'by_label': 1 entry",
            "rows and indexes agree",
        ]
        db.delete_range(prefix=b"app/" + pack(("table", "issues", "index", "by_label")))
    ran = rig.kv("check-table", "issues", "--view", "app/", "-o", "json")
    problem = "index 'by_label': the entry ('web', 'a', 'web', 1) for row ('web', 1) is missing"
    assert (ran.code, json.loads(ran.out)["problems"]) == (3, [problem])
    ran = rig.kv("check-table", "issues")
    assert (ran.code, "give --view app/" in ran.err) == (1, True)
