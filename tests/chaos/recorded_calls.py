"""Clients that share a few keys, and record their calls as porcupine/model.go reads them."""

import itertools
import random
import time
from dataclasses import dataclass
from functools import partial

import flaredb
from flaredb.client.core.txn.reads.replica_reads import ReplicaReads
from flaredb.client.runtime.clock import now_s
from flaredb.sim.machines.eager_choice import EagerChoice
from flaredb.tuples import pack
from tests.chaos.history import Outcome
from tests.chaos.workload import Workload
from tests.patience import HANG_S

KEYS = [b"key/%d" % number for number in range(8)]
BOUNDS = [*KEYS, b"key0"]
CLIENTS = 5
READS = ("get", "get_many", "scan", "page")
WRITES = ("put", "put_many", "delete", "delete_range", "increment", "compare_and_swap")
TABLE_CALLS = ("put_record", "insert_record", "delete_record", "index_page", "feed")
RECORDS = range(len(KEYS), 2 * len(KEYS))
"""The ids of a table's records, which the model takes for further keys."""
TABLE_BOUNDS = [pack(("table", "records", *part)) for part in [("index",), *(("row", at) for at in RECORDS[::2])]]
"""Here the table can be divided into its definition, its entries, and four regions of rows."""
VALUE_STEP = 1000
"""Each write has a value of its own, with room for the increments that follow it."""
IMPATIENT_S, PATIENT_S = 0.4, 20.0
LOCK_WAIT_S = 1.0
"""Pessimistic transactions lock in any order, and a fault can keep their deadlocks from being detected.
The wait grows while they fail, because on a slow machine a holder needs longer than this."""
UNKNOWN_WANTED = 4
"""Two clients give up early until so many outcomes are unknown. Each of those can double Porcupine's search."""


@dataclass
class Record:
    id: int
    value: int
    half: int
    parity: int


def _table(db):
    return db.table("records", Record, key="id", indexes={"half": "half", "parity": "parity"})


def now_us():
    return time.monotonic_ns() // 1000


def _rows(pairs):
    return [[KEYS.index(key), int(value)] for key, value in pairs if value is not None]


class RecordedCalls(Workload):
    """Each client has its own connections and caches, and every second one reads from all replicas.

    A refused call is left out, so its writes must never be seen.
    """

    KINDS = (*READS, *WRITES, *TABLE_CALLS, "snapshot", "optimistic", "pessimistic")

    def __init__(self, setting):
        super().__init__(setting, [(f"client-{n}", partial(self._run_client, n)) for n in range(CLIENTS)])
        self.calls = []
        self._values = itertools.count(VALUE_STEP, VALUE_STEP)
        self._last_put = {}
        self._unknown = self._lock_failures = 0

    def finish(self):
        """The last call reads all keys, so that the loss of a late write shows too."""
        self.stop()
        began = now_us()
        steps = [
            {"op": "scan", "key": 0, "end": len(KEYS), "result": _rows(self.db.scan(prefix=b"key/", timeout=HANG_S))}
        ]
        records = [[each.id, each.value] for each in _table(self.db).scan(timeout=HANG_S)]
        steps.append({"op": "scan", "key": RECORDS.start, "end": RECORDS.stop, "result": records})
        self.calls.append({"client": 0, "kind": "scan", "began": began, "ended": now_us(), "steps": steps})

    def _run_client(self, number, _name, chance):
        kinds = itertools.chain.from_iterable(chance.sample(self.KINDS, len(self.KINDS)) for _ in itertools.count())
        with flaredb.open(self.setting.address, timeout=PATIENT_S) as db:
            if number % 2 == 0:
                ReplicaReads(EagerChoice(now_s)).turn_on(db._client._core)
            table = _table(db)
            while self._goes_on():
                kind, steps, began = next(kinds), [], now_us()
                is_impatient = number < 2 and self._unknown < UNKNOWN_WANTED
                timeout = IMPATIENT_S if is_impatient else PATIENT_S
                make, target = (self._table_step, table) if kind in TABLE_CALLS else (self._call, db)
                outcome, _ = self._attempt(kind, make, target, kind, chance, steps, timeout)
                call = {"client": number, "kind": kind, "began": began, "ended": now_us(), "steps": steps}
                if outcome is not Outcome.REFUSED:
                    self._unknown += outcome is Outcome.UNKNOWN
                    self.calls.append(call | {"unknown": outcome is Outcome.UNKNOWN})

    def _call(self, db, kind, chance, steps, timeout):
        seed = chance.getrandbits(64)

        def work(target, choices=(READS, WRITES, READS + WRITES), **options):
            steps.clear()  # of an attempt that has failed
            same = random.Random(seed)
            for kinds in choices:
                self._step(target, same.choice(kinds), same, steps, **options)

        if kind == "snapshot":
            with db.snapshot(timeout=timeout) as snapshot:
                work(snapshot, (READS, READS))
        elif kind == "optimistic":
            db.run_transaction(work, timeout=timeout)
        elif kind == "pessimistic":
            self._lock_failures += 1
            wait_s = LOCK_WAIT_S * min(self._lock_failures or 1, 10)
            with db.transaction(pessimistic=True, timeout=timeout) as txn:
                work(txn, timeout=wait_s)
            self._lock_failures = 0
        else:
            self._step(db, kind, chance, steps, timeout=timeout)

    def _table_step(self, table, kind, chance, steps, timeout):
        """Records with the same value in an index are in the order of their ids, so a list is a scan of the model."""
        number, value, size = chance.choice(RECORDS), next(self._values), len(RECORDS) // 2
        if kind == "put_record":
            steps.append({"op": "put", "key": number, "value": value})
            table.put(Record(number, value, number // size, number % 2), timeout=timeout)
        elif kind == "insert_record":  # a KeyExistsError counts as a refusal
            steps.append({"op": "swap", "key": number, "expected": 0, "value": value})
            table.insert(Record(number, value, number // size, number % 2), timeout=timeout)
            steps[-1]["result"] = []
        elif kind == "delete_record":
            steps.append({"op": "delete", "key": number, "end": number + 1})
            table.delete(number, timeout=timeout)
        else:
            shape = {"reverse": chance.random() < 0.5, "limit": chance.choice([1, 2, 100])}
            if kind == "feed":
                start, end = RECORDS.start, RECORDS.stop
                page = table.index("parity").page(prefixes=[0, 1], timeout=timeout, **shape)
            else:
                start, end = number // size * size, (number // size + 1) * size
                page = table.index("half").page(number // size, timeout=timeout, **shape)
            result = [[each.id, each.value] for each in page.records]
            steps.append({"op": "scan", "key": start, "end": end, "result": result, **shape})

    def _step(self, target, kind, chance, steps, **options):
        """A write is recorded before it is sent, because it may take effect although it raises."""
        call = partial(getattr(target, kind), **options)
        key, other = chance.sample(range(len(KEYS)), 2)
        start, end = sorted(chance.sample(range(len(BOUNDS)), 2))
        value = next(self._values)
        text = b"%d" % value
        match kind:
            case "get" | "get_many":
                values = [call(KEYS[key])] if kind == "get" else call([KEYS[key], KEYS[other]])
                for each, found in zip([key] if kind == "get" else [key, other], values, strict=True):
                    steps.append({"op": "get", "key": each, "result": _rows([(KEYS[each], found)])})
            case "scan" | "page":
                shape = {"reverse": chance.random() < 0.5, "limit": chance.choice([1, 2, 100])}
                found = call(start=BOUNDS[start], end=BOUNDS[end], **shape)
                result = _rows(found.records if kind == "page" else found)
                steps.append({"op": "scan", "key": start, "end": end, "result": result, **shape})
            case "put":
                steps.append({"op": "put", "key": key, "value": value})
                call(KEYS[key], text)
                self._last_put[key] = value
            case "put_many":
                steps += [{"op": "put", "key": each, "value": value} for each in (key, other)]
                call({KEYS[key]: text, KEYS[other]: text})
            case "delete":
                steps.append({"op": "delete", "key": key, "end": key + 1})
                call(KEYS[key])
            case "delete_range":
                steps.append({"op": "delete", "key": start, "end": end})
                call(BOUNDS[start], BOUNDS[end])
            case "increment":
                steps.append({"op": "increment", "key": key})
                steps[-1]["result"] = [[key, call(KEYS[key])]]
            case "compare_and_swap":
                expected = self._last_put.pop(key, 0)
                steps.append({"op": "swap", "key": key, "expected": expected, "value": value})
                swap = call(KEYS[key], b"%d" % expected if expected else None, text)
                assert bool(swap) == (int(swap.previous or 0) == expected)
                steps[-1]["result"] = _rows([(KEYS[key], swap.previous)])
