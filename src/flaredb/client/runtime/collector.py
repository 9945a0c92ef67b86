"""Keeps a program's finalizers from holding up the I/O thread of a synchronous client (docs/design/clients.md#threads).

Python's garbage collector runs finalizers in the thread whose allocation makes a collection due. That would usually be
the I/O thread, where a ``__del__`` that is slow, or that calls the client, holds up all calls. Two modules need this:

- io_thread.py lets each caller run ``collect_if_due_within``, so that most collections happen on the caller's thread.
- runner.py reads ``collecting``. If the I/O thread is inside a collection all the same, a call goes to a fallback.
"""

import gc
from collections import deque
from functools import partial
from itertools import repeat

from flaredb.client.runtime.thread_context import current

collecting: deque[object] = deque([None], maxlen=1)
"""Holds the I/O thread that is inside a collection, or else None."""


class _Phases:
    """Reading ``start`` does ``collecting.append(current.get())``, and reading ``stop`` appends None.

    No Python code runs for that. It would run the handler of a signal that has arrived during the collection, and the
    collector would swallow the KeyboardInterrupt.
    """

    start = property(partial(next, map(collecting.append, iter(current.get, object()))))
    stop = property(partial(next, map(collecting.append, repeat(None))))


gc.callbacks.append(partial(getattr, _Phases()))


def collect_if_due_within(objects: int) -> None:
    """Allocate what is missing to the next collection. Unlike ``gc.collect``, this follows the program's settings."""
    threshold = gc.get_threshold()[0]
    missing = threshold - gc.get_count()[0]
    if missing < objects and missing < threshold // 2 and gc.isenabled():
        _ballast: list[set[None]] = [set() for _ in range(missing + 10)]  # recycled lists and dicts would not count
