"""Estimates whether a store's lookups wait for the disk long enough to be worth threads (prefetch.py)."""

import resource

WAIT_SECONDS_MIN = 25e-6
"""What it costs to have a thread look up a key first."""

PAGE_SECONDS_MAX = 0.001
"""Assumed of a disk that was not measured."""

DOUBT = 1.05
"""Only threads measure the disk. Without them it is taken to be slower at each poll, until they measure it again."""

_BLOCKS_PER_PAGE = 8


def pages_read() -> int:
    """Pages of 4 KiB that the calling thread has read from a disk; always 0 where the system does not count them."""
    thread = getattr(resource, "RUSAGE_THREAD", None)
    return 0 if thread is None else resource.getrusage(thread).ru_inblock // _BLOCKS_PER_PAGE


class DiskWaits:
    """What was read since the last poll."""

    def __init__(self, own_pages: int) -> None:
        """``own_pages``: ``pages_read`` of the event loop's thread."""
        self.are_long = False
        self._own_pages = own_pages
        self._page_s = PAGE_SECONDS_MAX
        self._keys = 0
        self._jobs: list[tuple[int, float]] = []

    def note_keys(self, count: int) -> None:
        """Count keys that were requested, with threads or without."""
        self._keys += count

    def note_job(self, pages: int, seconds: float) -> None:
        """Count what a thread has done."""
        self._jobs.append((pages, seconds))

    def poll(self, own_pages: int, is_waiting: bool) -> None:
        """Set ``are_long``. ``is_waiting``: threads have work.

        The fastest job measures the disk, because the others also waited for a core or for the interpreter.
        """
        if is_waiting and not self._jobs:
            return  # the disk has not answered yet
        pages = sum(pages for pages, _ in self._jobs) + own_pages - self._own_pages
        measured_s = (seconds / pages for pages, seconds in self._jobs if pages)
        self._page_s = min(min(measured_s, default=self._page_s * DOUBT), PAGE_SECONDS_MAX)
        self.are_long = pages * self._page_s > self._keys * WAIT_SECONDS_MIN
        self._own_pages, self._keys, self._jobs = own_pages, 0, []
