"""A move and a failover beside other databases, run tiny so that they cannot rot; no figure is judged."""

import pytest
from bench.regions import moves, moves_race

from flaredb.server.settings.settings import load_store_settings
from tests.bench.peers import installed_peers


class Refusing:
    """A side that refuses every other attempt, on a clock that counts attempts."""

    name, failure = "refusing", ConnectionError

    def __init__(self):
        self.rows, self.attempts = {}, 0
        self.load = self.rows.update

    def monotonic(self):
        return self.attempts

    def put(self, key, value):
        self.attempts += 1
        if self.attempts % 2:
            raise ConnectionError
        self.rows[key] = value

    def holds(self, rows, count):
        return rows.items() <= self.rows.items() and len(self.rows) == count


def test_a_call_includes_its_retries_and_a_lost_write_fails_the_run(monkeypatch):
    side = Refusing()
    monkeypatch.setattr(moves_race, "time", side)
    writer = moves_race.Writer(side, 1, 2**18)
    assert set(writer.during(lambda: None)[1]) == {2}
    writer.check()
    side.rows.update(dict.fromkeys(side.rows, b"older"))
    with pytest.raises(SystemExit, match="has lost"):
        writer.check()


def test_a_step_that_fails_ends_the_run():
    def fail():
        raise SystemExit("the move has failed")

    with pytest.raises(SystemExit, match="the move has failed"):
        moves_race.Writer(Refusing(), 1, 2**18).during(fail)


def test_mongodb_gets_the_default_timers_of_a_store():
    raft = load_store_settings(None, {}).raftstore
    tick_ms = raft.raft_base_tick_interval_ms
    assert raft.raft_election_timeout_ticks * tick_ms == moves_race.ELECTION_MS
    assert raft.raft_heartbeat_ticks * tick_ms == moves_race.HEARTBEAT_MS


def test_a_peer_is_not_ignored(capsys):
    with pytest.raises(SystemExit):
        moves.main(["--etcd"])
    assert "need --only race" in capsys.readouterr().err


@pytest.mark.process
@pytest.mark.nightly
def test_every_side_is_killed_and_those_that_can_move_keep_their_rows(capsys, monkeypatch):
    monkeypatch.setattr(moves_race, "CALM_SECONDS", 0.2)
    peers = installed_peers()
    moves.main(["--only=race", "--mib=1", "--rounds=1", *peers.values()])
    out, movers = capsys.readouterr().out, 1 + ("MongoDB" in peers)
    assert out.count("a move of three replicas") == out.count("all 1,024 rows are there") == movers
    assert out.count("after a kill") == movers + len(peers)
