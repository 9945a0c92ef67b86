"""PD's copy of the policies (wire/policies.py)."""

from __future__ import annotations

from flaredb.model.cluster import StoreMeta
from flaredb.model.features import Feature, Features
from flaredb.model.grants import RIGHTS, Rights
from flaredb.pd.cluster.messages import ChangePolicy, PdBusy, PdError, PdErrorKind
from flaredb.pd.cluster.state import POLICIES_KEY, POLICIES_UNSURE_KEY, PdState
from flaredb.wire.policies import NO_POLICY, POLICY_BYTES_MAX, Exchange, Policies, Policy, newer_than, versions_of
from flaredb.wire.records import load_record

SURE_AFTER_MS = 10_000
"""How long a rebuilt PD waits for more stores after the first, unless all regions have reported."""

UNSURE = "PD was rebuilt, and the stores have not told it their rights and limits yet; try again"


class PdPolicies:
    """Invariant: no version goes back. A rebuilt PD changes nothing before it has heard the stores."""

    def __init__(self, state: PdState) -> None:
        self._state = state
        self.all: Policies = state.read(POLICIES_KEY, Policies) or {}
        self._is_unsure = bool(state.read(POLICIES_UNSURE_KEY, bool))
        self._first_heard_ms: int | None = None

    def change(self, call: ChangePolicy, time_ms: int) -> Policy:
        """Errors: PdError, also those of ``call.change``."""
        if self._is_unsure:
            raise PdBusy(PdErrorKind.UNKNOWN, UNSURE)
        known = self.all.get(call.name, NO_POLICY)
        data = call.change(known.data)
        if len(data) > POLICY_BYTES_MAX:
            text = f"the {call.name} would take more than {POLICY_BYTES_MAX} bytes: remove some"
            raise PdError(PdErrorKind.INVALID_VALUE, text)
        if data != known.data:
            self._save({call.name: Policy(max(known.version + 1, time_ms), data)})
        return self.all.get(call.name, NO_POLICY)

    def exchange(self, said: Exchange, now_ms: int, *, has_heard_all: bool) -> Exchange:
        """Take what a store has in a newer version, and answer with what it lacks."""
        if newer := newer_than(said.newer, versions_of(self.all)):
            self._save(newer)
        versions = versions_of(self.all)
        if all(version <= versions.get(name, 0) for name, version in said.versions.items()):
            self.hear_store(now_ms, has_heard_all=has_heard_all)
        return Exchange(versions, newer_than(self.all, said.versions))

    def check_store(self, store: StoreMeta) -> None:
        """Errors: PdError for a store that would not enforce the rights. Its kind ends that process."""
        data = self.all.get(RIGHTS, NO_POLICY).data
        if data and load_record(data, Rights).is_on and not Features(store.version).has(Feature.POLICIES):
            text = f"store {store.id} is too old for this cluster, which enforces rights: start FlareDB 0.4 or newer"
            raise PdError(PdErrorKind.STORE_TOMBSTONE, text)

    def hear_store(self, now_ms: int, *, has_heard_all: bool) -> None:
        """Note that a store has nothing that PD lacks."""
        if self._first_heard_ms is None:
            self._first_heard_ms = now_ms
        if self._is_unsure and (has_heard_all or now_ms - self._first_heard_ms >= SURE_AFTER_MS):
            self._is_unsure = False
            self._state.put(POLICIES_UNSURE_KEY, False)

    def _save(self, changed: Policies) -> None:
        self.all = self.all | changed
        self._state.put(POLICIES_KEY, self.all)
