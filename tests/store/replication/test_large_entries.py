"""A burst of large writes is worked off in short steps, because reads of other regions wait for each."""

from collections import Counter
from random import Random

from flaredb.model.limits import MIB
from flaredb.raft import Entry
from flaredb.store.replication import raft_storage
from tests.store.harness import CONFIG, Cluster, put, region

FOUND = region(1)


def burst(**settings):
    cluster = Cluster([FOUND], config=CONFIG.changed(raft_log_gc_tick_interval_ms=60_000, **settings))
    assert cluster.put(FOUND, b"k", b"v") is None
    leader = cluster.await_leader(1)
    tokens = {cluster.send(leader, FOUND, put(b"k", bytes(MIB))) for _ in range(12)}
    return cluster, leader, tokens


def test_an_entry_that_has_left_the_cache_is_read_once_for_each_use(monkeypatch):
    cluster, leader, tokens = burst(log_cache_bytes_max=MIB)
    cluster.drop = lambda envelope: envelope.to_store == leader.id % 3 + 1
    reads, decode = Counter(), raft_storage.decode_log_entry
    monkeypatch.setattr(raft_storage, "decode_log_entry", lambda at, value: reads.update([at]) or decode(at, value))
    cluster.run_until(lambda: tokens <= leader.answers.keys())
    assert 0 < max(reads.values()) <= 3, "to send it, and to apply it on two stores"


def test_a_step_applies_one_large_entry():
    cluster, leader, tokens = burst()
    answered = [0]
    cluster.run_until(lambda: answered.append(len(tokens & leader.answers.keys())) or answered[-1] == len(tokens))
    assert set(answered) == set(range(len(tokens) + 1))


def test_terms_are_right_for_entries_that_were_replaced_after_they_left_the_cache():
    _, leader, _ = burst(log_cache_bytes_max=300)
    storage, rng = leader.store.peers[1].storage, Random(1)
    first, term, terms = storage.last + 1, storage.hard_state.term, []
    for _ in range(100):
        if rng.random() < 0.2:
            term += 1
            del terms[rng.randint(0, 2 * len(terms)) :]
        batch = leader.engine.batch()
        storage.append([Entry(term=term, index=first + len(terms), data=bytes(rng.randrange(200)))], batch)
        leader.engine.write(batch)
        storage.written()
        terms.append(term)
        assert [storage.term(index) for index in range(first, storage.last + 1)] == terms
