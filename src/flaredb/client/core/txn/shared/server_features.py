"""What a client knows of its servers' features: one table, by the rows of model/features.py.

    the feature's sign     the client assumes          until
    the cluster's version  what a store has last said  a store says another version (cluster/features.py asks)
    a field or a refusal   that the stores have it     one shows otherwise; it tries again after ``RETRY_MS``
    PACKED_PAIRS           that they lack it           a response is packed

A store can go back to an older release, so even a feature that the version proves may be refused.
"""

from __future__ import annotations

from flaredb.model.features import Feature, Features

PROBE_AGAIN_MS = 10_000
"""For so long a version that lacks a feature is believed."""

RETRY_MS = {
    Feature.RANGE_LOCKS: PROBE_AGAIN_MS,
    Feature.STORE_CHECKS: PROBE_AGAIN_MS,
    Feature.LISTS: PROBE_AGAIN_MS,
    Feature.LEADER_TIMESTAMPS: PROBE_AGAIN_MS,
    Feature.CONDITIONAL_INSERTS: 60_000,
}
"""For how long the client does without a feature after a store has refused it, or has not understood it."""


class ServerFeatures(Features):
    """The cluster's version, and what responses have shown beyond it. ``has`` tells only what the version proves."""

    def __init__(self) -> None:
        super().__init__()
        self._refused_until_ms: dict[Feature, int] = {}
        self._seen: set[Feature] = set()
        self._fresh_until_ms = 0
        self._next_probe_ms = 0

    def note_version(self, version: str, now_ms: int) -> None:
        """Take a store's answer to the question for the cluster's version."""
        self.learn(version)
        self._fresh_until_ms = now_ms + PROBE_AGAIN_MS

    def is_stale(self, now_ms: int) -> bool:
        """True if a call that lacks a feature should ask for the version again."""
        return now_ms >= self._fresh_until_ms

    def begin_probe(self, now_ms: int) -> bool:
        """True if the caller may ask for the version in the background. That is allowed once in PROBE_AGAIN_MS."""
        if now_ms < self._next_probe_ms:
            return False
        self._next_probe_ms = now_ms + PROBE_AGAIN_MS
        return True

    def note_refusal(self, feature: Feature, now_ms: int) -> None:
        """Note that a store has refused a feature of RETRY_MS, or has not understood it."""
        self._refused_until_ms[feature] = now_ms + RETRY_MS[feature]

    def is_refused(self, feature: Feature, now_ms: int) -> bool:
        """True if it is too early to try the feature again."""
        return now_ms < self._refused_until_ms.get(feature, 0)

    def note_seen(self, feature: Feature) -> None:
        """Note that a response has used a feature."""
        self._seen.add(feature)

    def was_seen(self, feature: Feature) -> bool:
        """True if any response has used the feature."""
        return feature in self._seen
