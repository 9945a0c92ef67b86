"""Threads are used where the disk costs more than they do."""

import pytest

from flaredb.server.store.disk_waits import DiskWaits


class Load:
    """A thousand keys between two polls, and always some under way."""

    def __init__(self):
        self.waits, self.own_pages = DiskWaits(0), 0

    def share_with_threads(self, pages, page_s, polls=200):
        used = 0
        for _ in range(polls):
            self.waits.note_keys(1_000)
            is_on = self.waits.are_long
            if is_on:
                self.waits.note_job(pages // 2, pages // 2 * page_s)
                self.waits.note_job(pages // 2, pages // 2 * page_s + 0.5)
            else:
                self.own_pages += pages
            self.waits.poll(self.own_pages, is_on)
            used += is_on
        return used / polls


@pytest.mark.parametrize(
    ("pages", "page_s", "least", "most"),
    [(0, 1e-3, 0, 0), (100, 1e-3, 0.99, 1), (1_000, 1e-4, 0.99, 1), (100, 4e-5, 0, 0.05)],
)
def test_misses_count_by_the_speed_of_the_disk(pages, page_s, least, most):
    assert least <= Load().share_with_threads(pages, page_s) <= most


def test_threads_stop_under_steady_load_once_the_data_is_in_memory():
    load = Load()
    load.share_with_threads(1_000, 1e-3)
    assert load.share_with_threads(0, 1e-3) < 0.01


def test_a_disk_that_has_become_slow_is_noticed():
    load = Load()
    load.share_with_threads(100, 4e-5)
    assert load.share_with_threads(100, 1e-3) > 0.75


def test_threads_stay_while_the_disk_has_not_answered():
    load = Load()
    load.share_with_threads(1_000, 1e-3)
    load.waits.note_keys(1_000)
    load.waits.poll(load.own_pages, True)
    assert load.waits.are_long
