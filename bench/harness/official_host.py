"""Runs the calls of official_client.py, on Python 3.11: official_host.py CLASS. Calls and results are pickled."""

import contextlib
import os
import pickle
import sys


def main() -> None:
    """Serve until standard input ends."""
    import tikv_client

    results = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # the client logs to standard output
    objects = [getattr(tikv_client, sys.argv[1])]
    with contextlib.suppress(EOFError, BrokenPipeError):
        while True:
            number, method, arguments, named = pickle.load(sys.stdin.buffer)
            try:
                kind, value = "value", getattr(objects[number], method)(*arguments, **named)
            except Exception as error:
                kind, value = "error", str(error)
            if type(value).__module__ == "tikv_client":
                objects.append(value)
                kind, value = "object", len(objects) - 1
            pickle.dump((kind, value), results)
            results.flush()


if __name__ == "__main__":
    main()
