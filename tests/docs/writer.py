"""python writer.py URL: writes rows all over the key space until its input ends, and then checks them.

It answers each line of input after its next write.
"""

import select
import sys

import flaredb
from flaredb.errors import UndeterminedError

PARTS = 6


def main() -> None:
    acknowledged, number = {}, 0
    with flaredb.open(sys.argv[1], timeout=240) as db:
        while True:
            number += 1
            rows = {b"%d/%08d" % ((number + more) % PARTS, number): b"%d" % number for more in range(1 + number % 2)}
            try:
                db.put_many(rows)
            except UndeterminedError:
                continue
            acknowledged |= rows
            if select.select([sys.stdin], [], [], 0.5)[0]:
                if not sys.stdin.readline():
                    break
                print("writing", flush=True)
        assert db.get_dict(list(acknowledged)) == acknowledged
    print(f"{len(acknowledged)} rows are all there")


if __name__ == "__main__":
    main()
