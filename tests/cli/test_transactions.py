"""Transactions on the command line: begin, commit and rollback in the shell."""

from flaredb.cli.grammar import Session
from flaredb.cli.shell.caller import ShellCaller
from flaredb.cli.shell.lines import Lines
from tests.cli.rig import Rig, run


def test_a_transaction_in_the_shell(rig: Rig) -> None:
    lines = [
        "begin",
        "put a 1",
        "put b 2",
        "get a",
        "rollback",
        "get a",
        "begin",
        "put a 3",
        "commit",
        "get a",
    ]
    ran = run("shell", *(word for line in lines for word in ("-e", line)))
    assert (ran.code, ran.out) == (0, "OK\nOK\nOK\n1\nOK\nOK\nOK\nOK\n3\n")
    assert "a has no value" in ran.err
    assert run("shell", "-e", "begin", "-e", "put a 4").code == 1
    assert rig.done("get", "a") == "3\n", "a transaction that is not committed leaves nothing"


def test_mistakes_in_the_shell(rig: Rig) -> None:
    assert "write begin first" in run("shell", "-e", "commit").err
    ran = run("shell", "--keep-going", "-e", "begin --pessimistic", "-e", "begin", "-e", "watch", "-e", "commit")
    assert "has begun already" in ran.err
    assert "commit it or roll it back" in ran.err


def test_raw_data_has_no_transactions(rig: Rig) -> None:
    assert "raw data has no transactions" in run("shell", "--data", "raw", "-e", "begin").err
    ran = run("shell", "-e", "begin", "-e", "put k v --data raw", "-e", "commit")
    assert ("a transaction cannot use raw data" in ran.err, rig.db.count(), rig.raw.count()) == (True, 0, 0)


def test_nothing_is_committed_after_a_failed_line(rig: Rig) -> None:
    rig.stdin(b"begin\nput q 1\nbad command\nanother\nput r 2\ncommit\nbegin\nget none\nput s 3\ncommit\n")
    ran = run("shell", "--keep-going")
    assert (ran.code, ran.out) == (1, "OK\n" * 6)
    _, note, _, refusal, absent = ran.err.splitlines()
    assert note == "flaredb: this transaction can only be rolled back now, because a line in it failed"
    assert refusal.startswith("flaredb: line 6: nothing is committed")
    assert absent == "flaredb: none has no value", "an answer is no failure"
    assert rig.done("scan", "-o", "tsv").splitlines()[1:] == ["s\t3"]


def test_the_prompt_tells_whether_the_transaction_can_be_committed(rig: Rig) -> None:
    with ShellCaller("h:1") as caller:
        lines = Lines(Session("h:1", "tsv"), caller)
        states = [(lines.run(line), lines.txn_state)[1] for line in ("get a", "begin", "bad", "commit")]
    assert states == ["", " in a transaction", " in a failed transaction", ""]
