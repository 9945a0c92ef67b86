"""Indexes are built and dropped, and rows rewritten, beside writers with other declarations."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field, make_dataclass, replace
from decimal import Decimal
from functools import partial

import pytest

import flaredb
from flaredb.errors import (
    CodecError,
    ConflictError,
    IndexNotReadyError,
    KeyExistsError,
    TableError,
    UniqueError,
)
from flaredb.testing import MemoryDatabase
from flaredb.tuples import pack
from tests.client.tables.earlier import any_types_and_zones
from tests.client.tables.issues import Issue, declare, issue, numbers
from tests.client.tables.test_tables import MODES
from tests.patience import HANG_S
from tests.rivals import as_rival

BY_STATE = {"by_state": ("project", "state")}
SLUG = {"slug": flaredb.Unique("slug")}


class Killed(BaseException):
    pass


def kill(_progress):
    raise Killed


def one_batch(call, *arguments, batch=2):
    with suppress(Killed):
        call(*arguments, batch=batch, progress=kill)


@pytest.fixture
def old(db):
    """A program that declares no index."""
    table = declare(db, {})
    table.put_many(map(issue, range(6)))
    return table


@dataclass
class Short:
    project: str
    number: int


def test_an_index_is_used_only_once_it_is_complete_and_older_programs_maintain_it(db, old):
    new = declare(db, BY_STATE)
    with pytest.raises(IndexNotReadyError, match="never built"):
        new.index("by_state").count()
    one_batch(new.build_indexes)
    with pytest.raises(IndexNotReadyError, match="not complete"):
        new.index("by_state").page()
    assert old.check().unfinished == ["build 'by_state': 2 rows are done"]
    old.put_many(issue(number, state="closed") for number in (0, 4, 9))
    old.delete(("web", 1))
    reports = []
    new.build_indexes(batch=2, progress=reports.append)
    assert [(report.rows, report.total) for report in reports] == [(4, 6), (6, 6)]
    old.put(issue(5, state="closed"))
    assert numbers(new.index("by_state").scan(("web", "closed"))) == [0, 4, 5, 9]
    assert old.check() == flaredb.TableCheck(6, {"by_state": 6}, [], [])


@pytest.mark.parametrize("mode", MODES)
def test_a_write_that_began_before_an_index_was_added_or_dropped_cannot_commit(db, old, mode):
    new = declare(db, BY_STATE)
    changes = [new.build_indexes, lambda: new.drop_index("by_state")]
    for change in changes if mode.get("pessimistic") else [*changes, new.drop]:  # which would wait for the lock
        txn = db.transaction(**mode)
        old.within(txn).put(issue(20))
        change()
        with pytest.raises(ConflictError):
            txn.commit()


@pytest.mark.parametrize("indexes", [BY_STATE, SLUG])
def test_a_write_and_a_batch_of_the_same_row_do_not_both_commit(db, old, indexes):
    new = declare(db, indexes)
    one_batch(new.build_indexes)
    txn = db.transaction(isolation="snapshot")
    old.within(txn).delete(("web", 3))
    one_batch(new.build_indexes)
    with pytest.raises(ConflictError):
        txn.commit()


def test_duplicates_end_the_build_of_a_unique_index_and_leave_nothing_of_it(db, old):
    old.put(issue(5, slug="s0"))
    before, new = db.count(), declare(db, SLUG)
    one_batch(new.build_indexes)
    with pytest.raises(UniqueError):
        old.insert(issue(9, slug="s1"))
    old.put(issue(5, slug="s0", votes=1))
    with pytest.raises(UniqueError, match=r"dropped again: .* rows \('web', 0\) and \('web', 5\)"):
        new.build_indexes()
    assert db.count() == before
    one_batch(new.build_indexes)
    old.delete(("web", 5))  # leaves the entry of its twin
    new.build_indexes()
    assert new.index("slug").get("s0") == issue(0)


def test_another_declaration_of_the_same_name_is_refused_for_queries_and_harmless_for_writes(db, old):
    declare(db, BY_STATE).build_indexes()
    other = declare(db, {"by_state": "slug"})
    other.put(issue(9))
    for call in (other.build_indexes, other.index("by_state").count):
        with pytest.raises(TableError, match=r"is \(project: str, state: str\), but .* declares \(slug: str\)"):
            call()
    assert old.check().entries == {"by_state": 7}
    rekeyed = db.table("issues", Issue, key="number")
    for call in (lambda: rekeyed.get(1), lambda: rekeyed.put(issue(1)), rekeyed.count):
        with pytest.raises(TableError, match="has the key"):
            call()


@pytest.mark.thorough
def test_a_builder_does_not_complete_an_index_that_was_dropped_and_added_again(db, old):
    new = declare(db, BY_STATE)

    def replace_index(_progress):
        assert old.drop_index("by_state")
        one_batch(declare(db, {"by_state": "slug"}).build_indexes, batch=1)

    with pytest.raises(TableError, match="was dropped while it was built"):
        new.build_indexes(batch=2, progress=replace_index)
    declare(db, {"by_state": "slug"}).build_indexes()
    assert old.check()
    assert db.count() == 1 + 6 + 6


def test_a_builder_ends_when_another_has_completed_the_index(db, old):
    new = declare(db, BY_STATE)
    new.build_indexes(batch=2, progress=lambda _: new.build_indexes())
    assert old.check() == flaredb.TableCheck(6, {"by_state": 6}, [], [])


def test_entries_that_an_interrupted_drop_has_left_are_never_used_and_go_later(db, old, monkeypatch):
    new = declare(db, BY_STATE)
    new.build_indexes()
    with monkeypatch.context() as patch, suppress(Killed):
        patch.setattr(db, "delete_range", lambda *_, **__: kill(None))
        new.drop_index("by_state")
    assert db.count(prefix=pack(("table", "issues", "index"))) == 6
    new.delete(("web", 0))
    new.build_indexes()
    assert new.index("by_state").count() == 5
    assert db.count() == 1 + 5 + 5
    assert [new.drop_index("by_state"), new.drop_index("by_state")] == [True, False]


@pytest.mark.parametrize("is_upgrade", [False, True])
def test_the_entries_of_a_dropped_index_go_although_nothing_is_left_to_build(db, old, is_upgrade, monkeypatch):
    declare(db, BY_STATE).build_indexes()
    if is_upgrade:
        fields = dict.fromkeys(["slug", "state", "created", "labels", "votes"])
        old = db.table("issues", Short, key=("project", "number"), version=2, upgrades={2: fields})
        old.delete(("web", 0))
    else:
        with monkeypatch.context() as patch, suppress(Killed):
            patch.setattr(db, "delete_range", lambda *_, **__: kill(None))
            old.drop_index("by_state")
    assert db.count(prefix=pack(("table", "issues", "index"))) == 6
    old.build_indexes()
    assert db.count() == 1 + 6  # after the upgrade, the earlier definition stands for the deleted row


def test_a_table_is_dropped_although_it_is_larger_than_a_transaction():
    with MemoryDatabase(options=flaredb.ClientOptions(transaction_bytes_max=5_000)) as db:
        issues = declare(db)
        for number in range(60):
            issues.put(issue(number))
        issues.drop()
        assert db.count() == 0


def test_an_older_class_keeps_the_fields_that_it_lacks_and_gives_new_rows_their_defaults(db):
    short, new = declare(db, {}, Short), declare(db)
    short.put(Short("web", 1))
    new.build_indexes()
    new.put(issue(2, state="closed", labels=["a"], votes=3))
    short.put_many([Short("web", 2), Short("web", 3)])
    short.update(("web", 2), lambda found: replace(found, number=4))
    assert new.get(("web", 4)) == replace(issue(2, state="closed", labels=["a"], votes=3), number=4)
    assert list(new.index("by_state").scan(("web", "open"))) == [Issue("web", 1), Issue("web", 3)]
    assert new.check()


def test_a_class_that_cannot_fill_an_index_is_refused(db):
    tokens = iter(range(100))
    made = make_dataclass("Made", [("token", int, field(default_factory=tokens.__next__))], bases=(Short,))
    short, new = declare(db, {}, Short), declare(db, {"token": flaredb.Unique("token")}, made)
    short.put_many([Short("web", 1), Short("web", 2)])
    new.build_indexes()
    assert all(new.index("token").get(found.token) == found for found in new.scan())
    with pytest.raises(CodecError, match="lacks the field token"):
        short.put(Short("web", 3))
    text = make_dataclass("Text", [("token", str)], bases=(Short,))
    with pytest.raises(TableError, match="token is stored as int"):
        declare(db, {}, text).put(text("web", 3, "a"))


def test_unknown_fields_of_nested_objects_are_kept_or_the_write_is_refused(db):
    def declared(*fields):
        person = make_dataclass("Person", fields)
        kind = make_dataclass("Team", [("lead", person), ("members", list[person])], bases=(Short,))
        return person, kind, declare(db, {}, kind)

    (person, team, new), (old_person, _, old) = declared(("name", str), ("age", int, 0)), declared(("name", str))
    new.put(team("web", 1, person("ada", 36), [person("bob", 40)]))
    old.update(("web", 1), lambda t: replace(t, lead=old_person("Ada"), members=[*t.members, old_person("cy")]))
    assert new.get(("web", 1)) == team("web", 1, person("Ada", 36), [person("bob", 40), person("cy")])
    with pytest.raises(CodecError, match="items of members have fields that Team does not know"):
        old.update(("web", 1), lambda t: replace(t, members=[old_person("Bob")]))


def vote(found):
    return replace(found, votes=found.votes + 1, state="voted")


def test_a_rewrite_goes_on_after_an_interruption_and_changes_each_row_once(db, old):
    new = declare(db)
    new.build_indexes()
    one_batch(old.rewrite, "vote", vote)
    with pytest.raises(ZeroDivisionError):
        old.rewrite("vote", lambda found: vote(found) if found.number < 5 else 1 / 0, batch=2)
    assert old.check().unfinished == ["rewrite 'vote': 4 rows are done"]
    assert [old.rewrite("vote", vote), old.rewrite("vote", vote, progress=pytest.fail)] == [6, 0]
    assert [found.votes for found in new.index("by_state").scan(("web", "voted"))] == [1] * 6


def test_two_programs_share_a_rewrite(db, old):
    others = [lambda: declare(db, {}).rewrite("vote", vote, batch=1)]

    def meeting_the_other(found):
        if found.number == 3 and others:
            with as_rival():
                others.pop()()
        return vote(found)

    assert old.rewrite("vote", meeting_the_other, batch=2) == 6
    assert [found.votes for found in old.scan()] == [1] * 6


def test_a_program_leaves_a_job_to_another_for_as_long_as_that_advances_it(db, old, monkeypatch):
    monkeypatch.setattr("flaredb._sync.tables.jobs.FOLLOW_MS", 1)
    own = []

    def other_goes_on(report):
        if report.rows < 4:
            one_batch(declare(db, {}).rewrite, "vote", vote, batch=1)

    old.rewrite("vote", lambda found: own.append(found.number) or vote(found), batch=1, progress=other_goes_on)
    assert own == [0, 4, 5]
    assert [found.votes for found in old.scan()] == [1] * 6


def test_a_rewrite_changes_a_row_once_although_it_moves_it_ahead(db):
    issues = declare(db)
    issues.put_many(issue(number) for number in range(0, 100, 10))
    for _ in range(3):
        one_batch(issues.rewrite, "move", lambda found: replace(found, number=found.number + 25))
    assert issues.rewrite("move", lambda found: replace(found, number=found.number + 25), batch=3) == 10
    assert numbers(issues.index("slug").scan()) == list(range(25, 125, 10))
    assert db.count(prefix=pack(("table", "issues", "moved"))) == 0
    with pytest.raises(KeyExistsError):
        issues.rewrite("collide", lambda found: replace(found, number=0))


def test_a_rewrite_from_an_old_class_renames_a_field(db):
    before = make_dataclass("Before", [("title", str)], bases=(Short,))
    after = make_dataclass("After", [("words", list[str])], bases=(Short,))
    declare(db, {}, before).put(before("web", 1, "a b"))
    new = declare(db, {}, after)
    with any_types_and_zones():
        new.put(after("web", 2, ["c"]))
    with pytest.raises(CodecError, match=r"row \('web', 1\) of table 'issues' is not a valid After"):
        new.get(("web", 1))
    assert new.rewrite("words", lambda it: after(it.project, it.number, it.title.split()), old=before) == 1
    assert [found.words for found in new.scan()] == [["a", "b"], ["c"]]
    assert b"title" not in db[pack(("table", "issues", "row", "web", 1))]


def test_a_rewrite_from_an_old_class_keeps_newer_values_of_fields_that_it_leaves_to_their_default(db):
    before = make_dataclass("Before", [("name", str, "")], bases=(Short,))
    after = make_dataclass("After", [("title", str, ""), ("votes", int, 0)], bases=(Short,))
    declare(db, {}, before).put_many(before("web", number, "old") for number in range(2))
    new = declare(db, {}, after)
    new.put_many([after("web", 1, "old", 7), after("web", 2, "added")])
    new.rewrite("title", lambda found: after(found.project, found.number, found.name), old=before)
    assert [(found.title, found.votes) for found in new.scan()] == [("old", 0), ("old", 7), ("added", 0)]


OWNER, NEWER_OWNER = (make_dataclass("Owner", [(name, str, "")]) for name in ("name", "login"))
UNCLEAR = {  # the fields before and after, their values in an old and in a new row, and the conversion
    "unit": (("price", float), ("price", int), 19.99, 1999, lambda price: round(price * 100)),
    "type": (("price", int), ("price", Decimal), 1999, Decimal(1999), lambda price: Decimal(price) / 100),
    "default or value": (("mails", bool, False), ("news", bool, False), True, False, bool),
    "required": (("name", str), ("title", str), "old", "edited", str),
    "factory": (("name", str), ("title", str, field(default_factory=lambda: "?")), "old", "?", str),
    "nested": (("owner", OWNER), ("owner", NEWER_OWNER), OWNER("a"), NEWER_OWNER("b"), lambda it: NEWER_OWNER(it.name)),
}


@pytest.mark.filterwarnings("ignore:.*stored as float, but this program declares int")
@pytest.mark.parametrize("case", UNCLEAR)
def test_a_rewrite_from_an_old_class_changes_nothing_if_the_form_of_a_row_is_unclear(db, case):
    *fields, old_value, new_value, convert = UNCLEAR[case]
    before, after = (make_dataclass("Kind", [each], bases=(Short,)) for each in fields)
    declare(db, {}, before).put_many(before("web", number, old_value) for number in range(3))
    new = declare(db, {}, after)
    with any_types_and_zones():
        new.put(after("web", 2, new_value))
    stored = list(db.scan())

    def rewrite():
        return new.rewrite("it", lambda it: after("web", it.number, convert(value_of(it))), old=before, batch=1)

    def value_of(record):
        return getattr(record, fields[0][0])

    with pytest.raises(CodecError, match=r"row \('web', 2\) .* declare version=2 and an upgrade"):
        rewrite()
    assert list(db.scan()) == stored
    new.delete(("web", 2))
    assert rewrite() == 2
    assert list(new.scan()) == [after("web", number, convert(old_value)) for number in range(2)]


def test_a_rewrite_does_not_skip_the_rows_that_its_old_class_refuses(db):
    before, strict = (make_dataclass("Before", [("name", kind)], bases=(Short,)) for kind in (str | None, str))
    after = make_dataclass("After", [("title", str, "")], bases=(Short,))
    declare(db, {}, before).put_many([before("web", 1, "a"), before("web", 2, None)])
    new = declare(db, {}, after)
    with pytest.raises(CodecError, match="correct the old class"):
        new.rewrite("title", lambda it: after("web", it.number, str(it.name)), old=strict)
    assert new.rewrite("title", lambda it: after("web", it.number, str(it.name)), old=before) == 2
    assert [found.title for found in new.scan()] == ["a", "None"]


@pytest.mark.thorough
@pytest.mark.parametrize("move", [lambda n: n + 1, lambda n: n + 7, lambda n: 29 - n, lambda n: n * 7 % 30])
def test_a_rewrite_moves_rows_to_keys_that_later_rows_give_up(db, move):
    issues = declare(db)
    issues.put_many(map(issue, range(30)))
    assert issues.rewrite("move", lambda found: replace(found, number=move(found.number)), batch=4) == 30
    assert {found.slug: found.number for found in issues.scan()} == {f"s{n}": move(n) for n in range(30)}
    assert issues.check()
    assert db.count(prefix=pack(("table", "issues", "moved"))) == 0


def test_a_rewrite_refuses_to_move_too_many_rows_at_once_and_two_rows_to_one_key(db, old, monkeypatch):
    with pytest.raises(KeyExistsError, match="already has a row"):
        old.rewrite("collide", lambda found: replace(found, number=found.number or 5), batch=1)
    monkeypatch.setattr("flaredb._sync.tables.jobs.MOVED_ROWS_MAX", 2)
    with pytest.raises(KeyExistsError, match="move them to unused keys first"):
        old.rewrite("move", lambda found: replace(found, number=found.number + 1), batch=1)
    assert list(old.scan()) == list(map(issue, range(6)))


@pytest.mark.parametrize("is_refilled", [False, True])
def test_a_job_ends_when_its_table_is_dropped(db, old, is_refilled):
    def drop(_progress):
        old.drop()
        if is_refilled:
            old.put_many(map(issue, range(6)))

    for job in (partial(old.rewrite, "vote", vote), declare(db, BY_STATE).build_indexes):
        old.put_many(map(issue, range(6)))
        with pytest.raises(TableError, match="was dropped"):
            job(batch=2, progress=drop)
        assert list(old.scan()) == list(map(issue, range(6 * is_refilled)))
        assert db.count() == 7 * is_refilled


def test_a_write_cannot_commit_into_a_table_that_was_created_again(db, old):
    txn = db.transaction(isolation="snapshot")
    old.within(txn).put(issue(20))
    old.drop()
    old.put(issue(1))
    with pytest.raises(ConflictError):
        txn.commit()


def test_rows_that_outlive_the_definition_are_indexed_before_an_index_is_used(db):
    tenant = db.view("tenant/")
    issues = declare(tenant, SLUG)
    issues.put(issue(1))
    with db.transaction(isolation="snapshot") as txn:
        txn.delete_range(prefix=tenant.prefix)
        issues.put(issue(2))
    with pytest.raises(IndexNotReadyError):
        issues.put(issue(3))
    issues.update(("web", 2), replace)
    with pytest.raises(IndexNotReadyError):
        issues.index("slug").get("s2")
    issues.build_indexes()
    assert numbers(issues.index("slug").scan()) == [2]
    assert issues.check()


def test_a_check_names_what_is_wrong(db):
    issues = declare(db, BY_STATE)
    issues.put_many(map(issue, range(5)))
    entries = list(db.keys(pack(("table", "issues", "index"))))
    db.delete(entries[0])
    db.expire(entries[1], 1000)
    db.delete(pack(("table", "issues", "row", "web", 2)))
    db.put(pack(("table", "issues", "row", "web", 9)), b"[")
    assert sorted(
        problem.partition(": ")[0 if problem.startswith("row") else 2] for problem in issues.check().problems
    ) == [
        "row ('web', 9) of table 'issues' does not decode",
        "the entry ('web', 'open', 'web', 0) for row ('web', 0) is missing",
        "the entry ('web', 'open', 'web', 1) for row ('web', 1) expires at another time than the row",
        "the entry ('web', 'open', 'web', 2) for row ('web', 2) is stray",
    ]


def test_a_rewrite_locks_out_earlier_versions_before_it_looks_for_rows(db, old):
    def meeting_an_old_writer(found):
        if found.number == 0:
            with suppress(TableError):
                old.put(issue(9))
        return found

    declared = partial(db.table, "issues", Issue, key=("project", "number"), version=2)
    declared(upgrades={2: {"votes": lambda _row: 1}}).rewrite("version-2", meeting_an_old_writer)
    assert {found.votes for found in declared().scan()} == {1}


def test_a_delete_in_batches_spares_a_table_that_was_created_again(db, old, monkeypatch):
    run = db.run_transaction

    def after_a_new_table(*arguments, **options):
        monkeypatch.undo()
        old.drop()
        old.put(issue(1))
        return run(*arguments, **options)

    monkeypatch.setattr(db, "run_transaction", after_a_new_table)
    with pytest.raises(TableError, match="dropped during the delete"):
        old.delete_range("web", in_batches=True)
    assert numbers(old.scan()) == [1]


def test_a_single_write_is_retried_if_another_adds_fields_to_the_definition(db, old):
    newer = declare(db, {}, make_dataclass("Newer", [("level", int, 0)], bases=(Issue,)))
    others = [lambda: newer.update(("web", 1), vote)]

    def meeting_the_other(found):
        while others:
            with as_rival():
                others.pop()()
        return vote(found)

    newer.update(("web", 0), meeting_the_other)
    assert [found.votes for found in old.scan(limit=2)] == [1, 1]


def test_check_and_drop_take_a_timeout(db, old):
    for call in (old.check, old.drop):
        with pytest.raises(ValueError, match="timeout"):
            call(timeout=-1)
    assert old.check(timeout=HANG_S).rows == 6
    old.drop(timeout=HANG_S)
    assert db.count() == 0
