"""Drives a FlareDB cluster with tikv-python, and exits non-zero at the first wrong answer.

    python main.py 127.0.0.1:2379 [CA CERT KEY]

With the three files of certificates it uses TLS.
"""

import asyncio
import os
import subprocess
import sys

import tikv

ROWS = {b"%b/python/%03d" % (side, number): b"%d" % number for side in (b"K", b"L") for number in range(300)}
"""On both sides of the demo's region boundary, and more than a page of a scan."""
START, END = min(ROWS), max(ROWS) + b"\0"

WITH_FLAREDB = """
import flaredb
with flaredb.connect(sys.argv[1]) as ours:
    ours.put(b"python/ours", b"1")
    assert ours.get(b"python/ours") == b"1"
"""
WITH_OTHERS = """
import aetcd, tikv
with tikv.RawClient(sys.argv[1]) as theirs:
    theirs.put(b"python/theirs", b"2")
    assert theirs.get(b"python/theirs") == b"2"
"""


def check_calls(db: tikv.RawClient) -> None:
    db.delete_range(START, END)
    db.put_many(ROWS)
    assert db.get_many([*ROWS, END]) == ROWS
    assert list(db.scan(START, END)) == sorted(ROWS.items())
    assert list(db.scan_keys(START, END, reverse=True, limit=400)) == sorted(ROWS, reverse=True)[:400]
    checksum = db.checksum(START, END)
    assert (checksum.keys, checksum.size) == (len(ROWS), sum(len(key + value) for key, value in ROWS.items()))
    assert db.ttl(START) is None
    db.put(START, b"expires", ttl=600)
    assert db.get(START) == b"expires"
    assert 0 < db.ttl(START) <= 601
    db.delete(START)
    assert db.get(START) is None
    db.delete_many(sorted(ROWS)[::2])
    assert list(db.scan_keys(START, END)) == sorted(ROWS)[1::2]
    db.delete_range(START, END)
    assert not list(db.scan(START, END))


async def check_swaps(pd: str, tls: tikv.TLSConfig | None) -> None:
    async with tikv.AsyncRawClient(pd, tls=tls, atomic=True, timeout=60) as db:
        results = await asyncio.gather(*(db.compare_and_swap(START, None, b"%d" % number) for number in range(10)))
        (winner,) = (b"%d" % number for number, result in enumerate(results) if result.swapped)
        assert {result.previous for result in results} == {None, winner}
        assert await db.get(START) == winner
        await db.delete(START)


def check_imports(pd: str) -> None:
    """These clients and FlareDB's define protobuf messages of the same names, and must work in one program."""
    for implementation in ("upb", "python"):
        environment = os.environ | {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": implementation}
        for first, second in ((WITH_FLAREDB, WITH_OTHERS), (WITH_OTHERS, WITH_FLAREDB)):
            program = "import sys" + first + second + first
            subprocess.run([sys.executable, "-c", program, pd], env=environment, check=True, timeout=300)


def main(pd: str, *files: str) -> None:
    tls = tikv.TLSConfig(ca=files[0], cert=files[1], key=files[2]) if files else None
    if tls is None:
        check_imports(pd)
    with tikv.RawClient(pd, tls=tls, timeout=60) as db:
        check_calls(db)
    asyncio.run(check_swaps(pd, tls))
    print("ok")


if __name__ == "__main__":
    main(*sys.argv[1:])
