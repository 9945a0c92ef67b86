"""An import's result does not depend on its batches or on failures, and a dry run foretells it."""

import asyncio
import random
import re
from dataclasses import dataclass

import pytest

import flaredb
from flaredb.cli.files import importing
from flaredb.cli.kv import table_pairs
from flaredb.cli.table.row_writes import RowWrites
from flaredb.client.tables.stored import Layout
from flaredb.errors import UndeterminedError
from tests.cli.rig import run
from tests.cli.test_table import db, load  # noqa: F401


@dataclass
class Seat:
    id: int
    guest: str
    paid: float | None = None
    note: str = ""


def cause_in(said):
    return said.partition("\n")[0].removesuffix("; nothing was written")


@pytest.fixture
def seats(db):  # noqa: F811
    def make(name="seats", *stored):
        table = db.table(name, Seat, key="id", indexes={"guest": flaredb.Unique("guest")})
        table.build_indexes()
        table.put_many(stored)
        return table

    return make


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [*range(12), *(pytest.param(n, marks=pytest.mark.nightly) for n in range(12, 80))])
def test_following_the_advice_gives_the_table_of_a_clean_run(rig, seats, monkeypatch, seed):
    dice = random.Random(seed)
    stored = [Seat(0, "a", note="kept"), Seat(1, "b")]
    table, clean = seats("seats", *stored), seats("clean", *stored)
    paid = ["1", "2.5", "", "NA"] * 4 + ["?", '"1,500"', "1.250", "1x", "1,too,wide"]
    lines = [
        "id,guest,paid",
        *(f"{dice.randrange(7)},{dice.choice('abcdefghijk?')},{dice.choice(paid)}" for _ in range(14)),
    ]
    options, skip, commit = ["--last-wins", *["--if-absent"] * (seed % 3 == 0)], "0", RowWrites._commit

    async def unreliable(*arguments):
        fate = dice.random()
        result = await commit(*arguments) if fate > 0.05 else None
        if fate < 0.1:
            raise UndeterminedError("the connection broke")
        return result

    for _ in range(60):
        text, before = "\n".join(lines) + "\n", list(table.scan())
        with monkeypatch.context() as patch:
            patch.setattr(importing, "BATCH_PAIRS", (1, 3, 5, 512)[seed % 4])
            dry = load(rig, text, *options, "--skip", skip, "--dry-run", name="seats")
            assert list(table.scan()) == before
            patch.setattr(RowWrites, "_commit", unreliable)
            ran = load(rig, text, *options, "--skip", skip, name="seats")
        reason, _, advice = ran.err.partition("\n")
        if "connection broke" not in reason:
            assert (dry.code, cause_in(dry.err)) == (ran.code, cause_in(reason))
        if not ran.code:
            break
        skip = found[1] if (found := re.search(r"go on with --skip (\d+)", advice)) else skip
        options += ["--decimal-mark", "."] * ("--decimal-mark ." in ran.err)
        if "--null 'paid=?'" in reason:
            options += ["--null", "paid=?"]
        elif "add --" not in reason and (bad := re.search(r", line (\d+)", reason)):
            lines[int(bad[1]) - 1] = dice.choice(["", f"{dice.randrange(7)},new{bad[1]},3"])
    assert (ran.code, load(rig, text, *options, name="clean").code) == (0, 0), ran
    assert (list(table.scan()), table.check().problems) == (list(clean.scan()), [])


FLAWS = {
    "a cell": "30,x,1x",
    "a wide row": "30,x,1,2",
    "an open quote": '30,"x,1',
    "a repeated key": "1,x,1",
    "a repeated unique value": "30,g1,1",
    "a long index entry": f"30,{'x' * 9_000},1",
    "another decimal mark": '30,x,"1,5"',
    "totals": "Total,,3",
}


@pytest.mark.parametrize("last", FLAWS.values(), ids=FLAWS)
def test_a_flaw_at_the_end_of_a_file_changes_nothing(rig, db, seats, monkeypatch, last):  # noqa: F811
    for name in (
        "cli.files.importing.BATCH_PAIRS",
        "cli.files.csv_source.BATCH_ROWS",
        "client.tables.pipeline.KEYS_IN_MEMORY",
    ):
        monkeypatch.setattr(f"flaredb.{name}", 3)
    seats("seats", Seat(0, "old"))
    text, before = "id,guest,paid\n" + "".join(f"{n},g{n},0.5\n" for n in range(20)) + last + "\n", list(db.scan())
    ran = load(rig, text, name="seats")
    assert (ran.code, "line 22" in ran.err, "nothing was written" in ran.err, list(db.scan())) == (
        1,
        True,
        True,
        before,
    )


@pytest.mark.parametrize(
    ("text", "options"), [("id,paid\n0,1\n1,2\n", []), ("id,guest\n1,a\n2,b\n1,b\n", ["--last-wins"])]
)
def test_rows_that_depend_on_other_ones_are_tried_before_the_first_write(rig, seats, text, options):
    table = seats("seats", Seat(0, "old"))
    assert "nothing was written" in load(rig, text, *options, name="seats").err
    assert list(table.scan()) == [Seat(0, "old")]


def test_rows_that_swap_unique_values_are_not_blamed_for_a_later_line(rig, seats):
    table = seats("seats", Seat(1, "a"), Seat(2, "b"), Seat(3, "c"), Seat(9, "z"))
    assert "line 5: index" in load(rig, "id,guest\n1,b\n2,c\n3,a\n4,z\n", name="seats").err
    assert [seat.guest for seat in table.scan()] == ["b", "c", "a", "z"]


@pytest.mark.parametrize("text", ["id,paid\n1,2\n", f"id,guest\n1,{'x' * 9000}\n"], ids=["lacking", "long"])
def test_a_dry_run_meets_what_the_table_refuses(rig, seats, text):
    seats()
    dry, ran = (load(rig, text, *options, name="seats") for options in (["--dry-run"], []))
    assert (dry.code, cause_in(dry.err)) == (1, cause_in(ran.err))


@pytest.mark.thorough
@pytest.mark.parametrize("command", ["table", "kv", "kv --if-absent"])
def test_short_lines_for_long_rows_are_imported_a_few_at_a_time(rig, seats, monkeypatch, tmp_path, command):
    table, file = seats("seats", *(Seat(n, f"g{n}") for n in range(60))), str(tmp_path / "short.jsonl")
    rig.done("export", file)
    table.put_many(Seat(n, f"old{n}", note="x" * 200_000 * (n > 10)) for n in range(60))
    held, write = [], table_pairs.StoredRows.write

    async def measured(rows):
        held.append(sum(len(change.data) for change in rows.changes.values()))
        await write(rows)

    monkeypatch.setattr(table_pairs.StoredRows, "write", measured)
    if command == "table":
        assert load(rig, "id,guest\n" + "".join(f"{n},g{n}\n" for n in reversed(range(60))), name="seats").code == 0
    else:
        rig.done("import", file, *command.split()[1:])
    assert max(held) < 5_000_000
    assert table.index("guest").count(startswith="old" if "absent" in command else "g") == 60


@pytest.mark.parametrize("meanwhile", ["a row", "an index"])
def test_a_new_table_that_a_program_writes_meanwhile_stays_right(rig, db, monkeypatch, meanwhile):  # noqa: F811
    table = db.table("seats", Seat, key="id", indexes={"guest": "guest"} if meanwhile == "an index" else {})
    commit, row = RowWrites._commit, (Layout(b"", "seats").below("row", 5), b'{"id":5,"guest":"x","note":"kept"}')

    async def disturbed(writes, entries, bytes_max):
        if entries[0].line == 6:
            await asyncio.to_thread(table.build_indexes if meanwhile == "an index" else lambda: db.put(*row))
        return await commit(writes, entries, bytes_max)

    monkeypatch.setattr(importing, "BATCH_PAIRS", 2)
    monkeypatch.setattr(RowWrites, "_commit", disturbed)
    text = "id,guest\n" + "".join(f"{n},g{n}\n" for n in range(8))
    assert load(rig, text, "--key-column", "id", "--type", "id=int", name="seats").code == 0
    assert list(table.scan()) == [Seat(n, f"g{n}", note="kept" * (n == 5 and meanwhile == "a row")) for n in range(8)]
    assert not table.check().problems


def test_an_import_whose_table_was_dropped_does_not_advise_to_skip(rig, db, monkeypatch):  # noqa: F811
    commit = RowWrites._commit

    async def disturbed(writes, entries, bytes_max):
        if entries[0].line == 4:
            await asyncio.to_thread(db.table("seats", Seat, key="id").drop)
        return await commit(writes, entries, bytes_max)

    monkeypatch.setattr(importing, "BATCH_PAIRS", 2)
    monkeypatch.setattr(RowWrites, "_commit", disturbed)
    ran = load(rig, "id,guest\n1,a\n2,b\n3,c\n", "--key-column", "id", "--type", "id=int", name="seats")
    assert (ran.code, "--skip" in ran.err, "the whole file again" in ran.err) == (1, False, True)


def test_the_keys_of_concatenated_frames_are_stored(rig, tmp_path):
    pd = pytest.importorskip("pandas")
    pd.concat([pd.DataFrame({"id": [1, 2]}), pd.DataFrame({"id": [3, 4]})], keys=[1, 3]).to_parquet(tmp_path / "it.pq")
    ran = run("table", "import", "it", str(tmp_path / "it.pq"), "--format", "parquet", "--key-column", "id")
    assert "__index_level_0__" in ran.out + ran.err


def test_a_key_in_quotes_does_not_become_another_number(rig):
    text, options = '{"id": 1}\n{"id": "007"}\n', ["--format", "jsonl", "--key-column", "id"]
    ran = load(rig, text, *options, name="it")
    assert (ran.code, '--type "id=str"' in ran.err) == (1, True)
    assert load(rig, text, *options, "--type", "id=str", name="it").code == 0


def test_a_file_of_pairs_that_breaks_its_own_unique_index_changes_nothing(rig, db, seats, tmp_path):  # noqa: F811
    table, file = seats("seats", Seat(1, "aaa"), Seat(2, "bbb")), tmp_path / "it.jsonl"
    assert rig.kv("export", str(file)).code == 0
    table.drop()
    file.write_text(file.read_text().replace(r"\"bbb\"", r"\"aaa\""))
    ran = rig.kv("import", str(file))
    assert (ran.code, "is unique" in ran.err, list(db.scan())) == (1, True, [])
