"""A client of the rig behind a link with a long round trip and a low rate."""

import asyncio

from flaredb.server.fair_queue.work import answer_bytes


class SlowLink:
    """Large messages queue in each direction, and small ones pass them, as on a real connection."""

    def __init__(self, rig, db, bytes_per_s=1_250_000, round_trip_s=0.3):
        self._rig, self._bytes_per_s, self._delay_s = rig, bytes_per_s, round_trip_s / 2
        self._ask, db.link._ask_store = db.link._ask_store, self._send
        self._free_s = {"up": 0, "down": 0}
        self.sizes = {"up": [], "down": []}
        self.longest_queue_s = 0
        self.extra_s = lambda _command: 0
        self.is_cut = False

    def _send(self, step, done):
        def respond(outcome):
            self._carry("down", answer_bytes(outcome), 0, lambda: done(outcome))

        size_bytes = sum(len(each.value) for each in getattr(step.command, "mutations", ()))
        self._carry("up", size_bytes, self.extra_s(step.command), lambda: self.is_cut or self._ask(step, respond))

    def _carry(self, direction, size_bytes, wait_s, arrive):
        self.sizes[direction].append(size_bytes)
        if size_bytes > 1_000:
            now_s = self._rig.now_s
            self._free_s[direction] = max(self._free_s[direction], now_s) + size_bytes / self._bytes_per_s
            wait_s += self._free_s[direction] - now_s
            self.longest_queue_s = max(self.longest_queue_s, wait_s)
        asyncio.get_running_loop().call_later(wait_s + self._delay_s, arrive)
