"""Programs of three versions use one table: each call is right, or is refused and does nothing."""

import json
from collections import Counter
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, make_dataclass, replace
from enum import Enum
from functools import partial
from itertools import count, pairwise

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule, run_state_machine_as_test

import flaredb
from flaredb.errors import CodecError, ConflictError, IndexNotReadyError, TableError, UniqueError
from flaredb.testing import MemoryDatabase
from flaredb.tuples import pack
from tests.cli.rig import Rig
from tests.cli.test_table import load
from tests.client.tables.accounts import EMAIL, INDEXES, KINDS, UPGRADES, account, accounts, euros_of
from tests.client.tables.test_changes import Killed, kill
from tests.client.tables.test_contract import LAYOUT, program
from tests.client.test_guide import blocks
from tests.local.directories import running
from tests.patience import HANG_S
from tests.releases.commits import LAST, environment_of
from tests.tidy.sources import ROOT

VERSIONS = st.sampled_from(list(KINDS))
NUMBERS = st.integers(0, 7)
EMAILS = st.sampled_from([f"{name}@{domain}" for name in "abcde" for domain in "xy"])
EUROS = st.sampled_from([0, 1, 10, 100, 1000])
DEFINITION = pack(("table", "accounts", "definition"))


def other_branch(db):
    return db.table("accounts", KINDS[1], key="id", version=2, upgrades={2: {"credit": lambda _: 0}})


FAULTS = {"typo": lambda row: row["typo"], "invalid": lambda _: "text", "changing": partial(next, count())}


def faulty(db, version, number, fault):
    """A release whose last upgrade has a fault in the balance of one row, if that exists."""

    def balance(row):
        return FAULTS[fault](row) if row["id"] == number else UPGRADES[2]["balance"](row)

    def whole(row):
        return UPGRADES[3](row) | ({"balance": balance(row)} if row["id"] == number else {})

    last = whole if version == 3 else UPGRADES[2] | {"balance": balance}
    upgrades = {2: UPGRADES[2]} | {version: last}
    return db.table("accounts", KINDS[version], key="id", indexes=INDEXES[version], version=version, upgrades=upgrades)


def paid(record):
    version = next(number for number, kind in KINDS.items() if type(record) is kind)
    return account(version, record.id, record.email, euros_of(record) + 1)


class Deployments(RuleBasedStateMachine):
    """The model has an address and euros for each account, whatever version has written it."""

    def __init__(self):
        super().__init__()
        self.patch = pytest.MonkeyPatch()
        self.rig = Rig(self.patch)
        self.db = MemoryDatabase(self.rig.store)
        self.programs = {version: accounts(self.db, version) for version in KINDS}
        self.started, self.rewrites, self.pending = 1, 0, None

    def teardown(self):
        self.db.close()
        self.patch.undo()

    @initialize()
    def create(self):
        self.model = {number: (f"{name}@x", 10**number) for number, name in enumerate("abcd")}
        self.programs[1].put_many(account(1, number, *values) for number, values in self.model.items())

    @rule()
    def deploy(self):
        self.started = min(3, self.started + 1)

    def _version(self):
        return json.loads(self.db[DEFINITION]).get("version", 1)

    def _row_versions(self):
        rows = [json.loads(row) for _, row in self.db.scan(prefix=pack(("table", "accounts", "row")))]
        return [row[0] if isinstance(row, list) else 1 for row in rows]

    def _earliest_version(self, number):
        """Of a row and of the originals that builds have kept."""
        row = self.db[pack(("table", "accounts", "row", number))]
        while row.endswith(b" ") and (
            original := self.db.get(pack(("table", "accounts", "original", 1, number, json.loads(row)[0])))
        ):
            row = original
        return json.loads(row)[0] if row.startswith(b"[") else 1

    def _is_taken(self, number, email):
        return any(email == other for key, (other, _) in self.model.items() if key != number)

    @rule(number=NUMBERS, fault=st.sampled_from(list(FAULTS)), start=st.integers(0, 2), goes_back=st.booleans())
    def try_a_release(self, number, fault, start, goes_back):
        if (version := self._version()) == 3:
            return
        table, stored = faulty(self.db, version + 1, number, fault), list(self.db.scan())
        problems = table.check_upgrade().problems
        assert (problems, len(problems)) == (table.check().problems, number in self.model)
        starts = [partial(table.delete, 99), table.build_indexes, partial(table.rewrite, "save")]
        if problems:
            for call in starts[:1] if fault == "changing" else starts:  # jobs would save values that change
                with pytest.raises(CodecError, match="The table is unchanged"):
                    call()
            assert list(self.db.scan()) == stored
            table = self.programs[version]
            table.build_indexes()
            table.update(number, paid)
            self._paid([number])
        else:
            starts[start]()
            version += 1
            self.started = max(self.started, version)
        assert list(table.scan()) == [account(version, key, *self.model[key]) for key in sorted(self.model)]
        assert (self._version(), table.check().problems) == (version, [])
        if goes_back and not problems:
            self.roll_back(version - 1)

    @rule(version=st.sampled_from([1, 2]))
    def roll_back(self, version):
        stored = self._version()
        if version <= stored and all(self._earliest_version(number) <= version for number in self.model):
            assert self.programs[version].roll_back(version) == (version < stored)
            assert self._version() == version
            self.programs[version].build_indexes()
        else:
            with pytest.raises(TableError, match="cannot go back"):
                self.programs[version].roll_back(version)

    @rule(older=st.sampled_from([0, 0, 1]), number=NUMBERS, email=EMAILS, euros=EUROS)
    def import_a_row(self, older, number, email, euros):
        version = max(1, self._version() - older)
        line = json.dumps(asdict(account(version, number, email, euros)))
        ran = load(self.rig, line, "--row-version", str(version), name="accounts")
        if ran.code == 0:
            assert not self._is_taken(number, email)
            self.model[number] = email, euros
        else:
            assert version < self._version() or self._is_taken(number, email) or "build_indexes()" in ran.err, ran

    def _call(self, version, call):
        """True if the call of a program that has started was not refused. Only an older one may be."""
        version, stored = min(version, self.started), self._version()
        try:
            with suppress(Killed):
                call(self.programs[version], version)
        except IndexNotReadyError:
            assert stored < version == 3 or "email" not in self.programs[3].check().entries
            return False
        except TableError:
            assert version < stored
            return False
        assert self._version() == version >= stored
        return True

    @rule(version=VERSIONS, number=NUMBERS, email=EMAILS, euros=EUROS)
    def put(self, version, number, email, euros):
        is_taken = self._is_taken(number, email)
        try:
            if self._call(version, lambda table, version: table.put(account(version, number, email, euros))):
                assert not is_taken
                self.model[number] = email, euros
        except UniqueError:
            assert is_taken

    @rule(version=VERSIONS, number=NUMBERS)
    def pay(self, version, number):
        if self._call(version, lambda table, _: table.update(number, paid)):
            self._paid([number])

    def _paid(self, numbers):
        self.model |= {key: (email, euros + 1) for key, (email, euros) in self.model.items() if key in numbers}

    @rule(version=VERSIONS, number=NUMBERS)
    def delete(self, version, number):
        if self._call(version, lambda table, _: table.delete(number)):
            self.model.pop(number, None)

    @rule(number=NUMBERS, isolation=st.sampled_from(["snapshot", "serializable"]))
    def pay_in_a_transaction_that_stays_open(self, number, isolation):
        if self.pending is not None:
            (txn, numbers), self.pending = self.pending, None
            with suppress(ConflictError):
                txn.commit()
                self._paid(numbers)
            return
        txn = self.db.transaction(isolation=isolation)
        try:
            found = self.programs[self._version()].within(txn).update(number, paid)
            self.pending = txn, [number] * (found is not None)
        except IndexNotReadyError:
            txn.rollback()

    @rule(version=VERSIONS, progress=st.sampled_from([None, kill]))
    def build(self, version, progress):
        if self._call(version, lambda table, _: table.build_indexes(batch=2, progress=progress)) and not progress:
            assert self.programs[1].check().entries == dict.fromkeys(INDEXES[1], len(self.model))

    @rule(version=VERSIONS)
    def drop_index(self, version):
        with suppress(TableError):
            self.programs[min(version, self.started)].drop_index("money")

    @rule(version=VERSIONS, progress=st.sampled_from([None, kill]))
    def save_upgrades(self, version, progress):
        self.rewrites += 1
        self._call(version, lambda table, _: table.rewrite(str(self.rewrites), batch=2, progress=progress))

    @rule(version=VERSIONS)
    def pay_all(self, version):
        def rewrite(table, _):
            with suppress(Killed):
                table.rewrite(str(self.rewrites), paid, batch=2, progress=kill)
            assert table.rewrite(str(self.rewrites), paid, batch=3) == (len(self.model) if len(self.model) > 2 else 0)

        self.rewrites += 1
        if self._call(version, rewrite):
            self._paid(self.model)

    @invariant()
    def each_program_reads_the_model_or_is_refused(self):
        stored, checked = self._version(), self.programs[self._version()].check()
        assert checked
        assert checked.old_rows == Counter(each for each in self._row_versions() if each < stored)
        if stored > 1:
            with pytest.raises(TableError):
                other_branch(self.db).count()
        for version, table in self.programs.items():
            expected = [account(version, number, *self.model[number]) for number in sorted(self.model)]
            if version < stored:
                for record in expected:
                    with suppress(TableError):
                        assert table.get(record.id) == record
                continue
            assert list(table.scan()) == expected
            orders = {"email": lambda it: it.email, "money": lambda it: (getattr(it, "domain", ""), euros_of(it))}
            for name, order in orders.items():
                try:
                    assert list(table.index(name).scan()) == sorted(expected, key=order)
                except IndexNotReadyError:
                    assert name not in checked.entries or (version > stored and (version, name) != (2, "email"))


@pytest.mark.thorough
@pytest.mark.parametrize("examples", [6, pytest.param(60, marks=pytest.mark.nightly)])
def test_programs_of_three_versions_agree_with_a_model(examples):
    options = settings(max_examples=examples, stateful_step_count=25, deadline=None)
    run_state_machine_as_test(Deployments, settings=options)


def test_a_rename_a_change_of_unit_and_a_new_field_beside_old_and_new_writers(db):
    first, second, third = (accounts(db, version) for version in KINDS)
    first.put_many([account(1, 1, "a@x", 1000), replace(account(1, 2, "b@y", 0), credit=19.99)])
    assert second.get(2).balance == 1999
    first.update(1, paid)
    second.update(1, lambda found: replace(found, balance=found.balance + 5))
    second.put(replace(second.get(2), id=3, email="c@y"))
    with pytest.raises(TableError, match="a newer program has upgraded"):
        first.update(2, paid)
    assert second.rewrite("cents") == 3
    assert [found.balance for found in second.scan()] == [100_105, 1999, 1999]
    third.build_indexes()
    assert [(found.id, found.balance) for found in third.index("money").scan("y")] == [(2, 19_990), (3, 19_990)]


@pytest.mark.thorough
def test_each_release_of_the_rename_in_the_guide_works_beside_the_previous_one(db):
    (code,) = [block for block in blocks(ROOT / "docs/reference/tables.md") if '"copy-name"' in block]
    guide = {"db": db.view("guide/"), "dataclass": dataclass, "replace": replace}
    exec(compile(code, "tables.md", "exec", dont_inherit=True), guide)
    kinds = [make_dataclass("Film", [("id", int), ("name", str)]), guide["First"], guide["Second"], guide["Third"]]
    releases = [
        (db.table("films", kind, key="id", indexes={field: flaredb.Unique(field)}), kind, field)
        for kind, field in zip(kinds, ["name", "name", "title", "title"], strict=True)
    ]
    titles = {}
    for step, pair in enumerate(pairwise(releases)):
        if step == 1:
            pair[0][0].rewrite("copy-name")
        if step == 2:
            pair[0][0].drop_index("name")
        for writer, kind, _ in (*pair, pair[0]):
            writer.build_indexes()
            written = {0: f"changed {len(titles)}", len(titles) + 1: f"new {len(titles)}"}
            writer.put_many(kind(*each) for each in written.items())
            titles |= written
            for reader, _, field in pair:
                assert {film.id: getattr(film, field) for film in reader.scan()} == titles
                assert reader.check()


FORMER = """
import sys
sys.path[:0] = sys.argv[2:]
import flaredb
from tests.client.tables.accounts import *
with flaredb.open(sys.argv[1], timeout=300) as db:
    table = accounts(db, 1)
    for line in sys.stdin:
        try:
            print(eval(line))
        except flaredb.errors.ClientError as error:
            print(type(error).__name__)
"""


@contextmanager
def beside_the_last_release(tmp_path, url=None):
    """Yields a database, and a function that evaluates an expression in a program of that release."""
    source, shop = environment_of(LAST, tmp_path)["PYTHONPATH"], url or tmp_path / "shop"
    with flaredb.open(shop, timeout=HANG_S) as db, running("-c", FORMER, shop, source, ROOT) as former:

        def ask(code):
            print(code, file=former.stdin, flush=True)
            return former.stdout.readline().strip()

        assert ask("flaredb.__version__") == LAST
        yield db, ask
        former.stdin.close()
        assert former.wait(HANG_S) == 0


@pytest.mark.process
@pytest.mark.thorough
def test_programs_of_the_last_release_share_a_table_with_a_contract(tmp_path):
    with beside_the_last_release(tmp_path) as (db, ask):
        first, second = accounts(db, 1, EMAIL), accounts(db, 2, EMAIL)
        first.put(account(1, 1, "a@x", 10))
        assert ask("(second := accounts(db, 2, EMAIL)).build_indexes()") == "None"
        with pytest.raises(TableError, match="sets balance and removes credit"):
            other_branch(db).get(1)
        assert ask("second.within(txn := db.transaction(isolation='snapshot')).put(account(2, 2, 'b@x', 1))") == "None"
        assert first.roll_back(1)
        assert ask("txn.commit()") == "ConflictError"
        assert ask("table.insert(account(1, 2, 'a@x', 0))") == "UniqueError"

        second.build_indexes()
        definition = db[DEFINITION]
        assert ask("second.build_indexes(), second.put(account(2, 2, 'b@x', 2))") == "(None, None)"
        assert db[DEFINITION] == definition
        with pytest.raises(TableError, match=r"row \(2\) is saved with version 2"):
            first.roll_back(1)

        second.update(1, paid)
        assert second.rewrite("save") == 2
        assert ask("[euros_of(each) for each in second.scan()], bool(second.check())") == "([11, 2], True)"
        assert ask("db.tables(), second.drop(), db.count()") == "(['accounts'], None, 0)"


def former_table(fields):
    """An expression for the table of ``program``, which also defines ``it`` and ``kind``."""
    kind = f"__import__('dataclasses').make_dataclass('Kind', [('id', int), {fields}])"
    return f"(it := db.table('it', kind := {kind}, key='id'))"


@pytest.mark.process
@pytest.mark.thorough
def test_the_last_release_keeps_its_default_beside_a_class_with_another(tmp_path):
    with beside_the_last_release(tmp_path) as (db, ask):
        for number, fields in enumerate(["", "('currency', str, 'EUR')"]):
            assert ask(f"{former_table(fields)}.put(kind({number}))") == "None"
        table, kind = program(db, [("currency", str, "USD")])
        table.put(kind(2))
        table.build_indexes()
        definition = db[LAYOUT.definition]
        assert ask("it.build_indexes(), it.put(kind(3)), bool(it.check())") == "(None, None, True)"
        assert db[LAYOUT.definition] == definition
        expected = ["EUR", "EUR", "USD", "EUR"]
        assert [each.currency for each in table.scan()] == expected
        assert ask("[each.currency for each in it.scan()]") == str(expected)


@pytest.mark.process
@pytest.mark.thorough
def test_first_defaults_outlast_a_return_to_the_last_release(tmp_path):
    with beside_the_last_release(tmp_path) as (db, ask):
        for number, fields in enumerate([[], [("currency", str, "EUR")], [("currency", str, "USD")]]):
            table, kind = program(db, fields)
            table.put(kind(number))
        assert ask(former_table("('currency', str, 'USD')") + ".count()") == "3"
        for call in ("it.put(kind(3))", "it.build_indexes()"):
            assert ask(call) == "None"
            table, kind = program(db, [("currency", str, "USD")])
            assert [each.currency for each in table.scan()] == ["EUR", "EUR", "USD", "USD"]
            table.put(kind(3))
        definition = db[LAYOUT.definition]
        assert ask("it.put(kind(4)), it.build_indexes()") == "(None, None)"
        table.put(kind(5))
        assert (db[LAYOUT.definition], table.get(0).currency) == (definition, "EUR")


@pytest.mark.process
@pytest.mark.thorough
def test_rows_that_the_last_release_has_let_a_class_misread_can_be_corrected(tmp_path):
    with beside_the_last_release(tmp_path) as (db, ask):
        role = "('role', role := __import__('enum').Enum('Role', 'GUEST MEMBER ADMIN'))"
        assert ask(f"{former_table(role)}.put_many([kind(1, role(2)), kind(2, role(2))])") == "None"
        role, errors = Enum("Role", "MEMBER ADMIN"), []
        table, _ = program(db, [("role", role)])
        assert (list(table.scan(on_invalid=errors.append)), len(errors), table.delete(2)) == ([], 2, True)
        table, kind = program(db, [("role", role)], {"role": lambda row: row["role"] - 1})
        assert (table.rewrite("renumber"), list(table.scan())) == (1, [kind(1, role.MEMBER)])
