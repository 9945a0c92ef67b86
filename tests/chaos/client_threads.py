"""Clients in threads of their own, which work until they are told to stop."""

import random
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Self

from tests.patience import HANG_S

Worker = tuple[str, Callable[[str, random.Random], None]]
"""The name of a client, and what it does, given that name and its chance."""


class ClientThreads:
    """As a context manager: the clients at work. They are to call ``_rest`` after each call."""

    def __init__(self, seed: int, workers: Sequence[Worker]) -> None:
        self._stop, self._may_work = threading.Event(), threading.Event()
        self._may_work.set()
        self._problems: list[BaseException] = []
        self._threads = [
            threading.Thread(target=self._guarded, args=(run, name, random.Random(f"{seed} {name}")), name=name)
            for name, run in workers
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Let every client finish its call. Errors: AssertionError if one hangs or broke."""
        self._stop.set()
        for thread in self._threads:
            thread.join(HANG_S)
        hanging = [thread.name for thread in self._threads if thread.is_alive()]
        assert not hanging, f"clients that never came back: {hanging}"
        self.check()

    @contextmanager
    def resting(self) -> Iterator[None]:
        """The clients begin no call in this block, and so leave the CPU to others on a slow machine."""
        self._may_work.clear()
        try:
            yield
        finally:
            self._may_work.set()

    def check(self) -> None:
        """Errors: AssertionError if a client broke."""
        assert not self._problems, f"clients broke: {self._problems}"

    def _rest(self, duration_s: float) -> bool:
        """False if the client is to stop."""
        self._stop.wait(duration_s)
        self._may_work.wait()
        return not self._stop.is_set()

    def _guarded(self, run: Callable[[str, random.Random], None], name: str, chance: random.Random) -> None:
        try:
            run(name, chance)
        except BaseException as error:
            self._problems.append(error)
