"""PD's copy of the rule sets (wire/rule_sets.py)."""

from flaredb.pd.cluster.messages import ChangeRuleSet, PdBusy, PdError, PdErrorKind
from flaredb.pd.cluster.state import CONFLICTING_RULE_SETS_KEY, RULE_SETS_KEY, RULE_SETS_UNSURE_KEY, PdState
from flaredb.wire.rule_sets import (
    ANCESTORS_MAX,
    NO_RULE_SET,
    RULE_SET_BYTES_MAX,
    ConflictingRuleSet,
    Exchange,
    RuleSet,
    RuleSets,
)

SURE_AFTER_MS = 10_000
"""How long a rebuilt PD waits for more stores after the first, unless all regions have reported."""

UNSURE = "PD was rebuilt, and the stores have not told it their rights and limits yet; try again"
UNSETTLED = "PD and some stores have conflicting rights or limits: `flaredb status` says how to settle that"


class PdRuleSets:
    """Invariant: a rule set is replaced only by one that descends from it.

    Nothing is changed while conflicting rule sets exist, or before a rebuilt PD has heard the stores.
    """

    def __init__(self, state: PdState) -> None:
        self._state = state
        self.all: RuleSets = state.read(RULE_SETS_KEY, RuleSets) or {}
        self.conflicting: list[ConflictingRuleSet] = (
            state.read(CONFLICTING_RULE_SETS_KEY, list[ConflictingRuleSet]) or []
        )
        self._is_unsure = bool(state.read(RULE_SETS_UNSURE_KEY, bool))
        self._first_heard_ms: int | None = None

    def change(self, call: ChangeRuleSet, time_ms: int) -> RuleSet:
        """Errors: PdError, also those of ``call.change``."""
        if self._is_unsure:
            raise PdBusy(PdErrorKind.UNKNOWN, UNSURE)
        known = self.all.get(call.name, NO_RULE_SET)
        conflicting = self._conflicting_with(call.name)
        if conflicting and not call.settles:
            raise PdError(PdErrorKind.INVALID_VALUE, UNSETTLED)
        data = call.change(known.data)
        if len(data) > RULE_SET_BYTES_MAX:
            text = f"the {call.name} would take more than {RULE_SET_BYTES_MAX} bytes: remove some"
            raise PdError(PdErrorKind.INVALID_VALUE, text)
        if data != known.data or conflicting:
            past = sorted({version for each in (known, *conflicting) for version in (*each.ancestors, each.version)})
            version = max(past[-1] + 1, time_ms)
            self._save(call.name, RuleSet(version, data, tuple(past[-ANCESTORS_MAX:]), call.author, call.description))
        return self.all.get(call.name, NO_RULE_SET)

    def exchange(self, report: Exchange, now_ms: int, *, has_heard_all: bool) -> Exchange:
        """Take what a store has sent. Answer with what it lacks, and ask for the versions that PD does not know."""
        for name, rule_set in report.newer.items():
            self._take(name, rule_set, report.store_id)
        versions = {
            each.name: each.rule_set.version
            for each in self.conflicting
            if report.store_id in each.store_ids and each.rule_set.version == report.versions.get(each.name)
        }
        newer = {}
        for name, rule_set in self.all.items():
            if rule_set.includes(version := report.versions.get(name, 0)):
                versions[name] = rule_set.version
                if version != rule_set.version:
                    newer[name] = rule_set
        if report.versions.keys() <= versions.keys():
            self.hear_store(now_ms, has_heard_all=has_heard_all)
        return Exchange(versions, newer)

    def _take(self, name: str, rule_set: RuleSet, store_id: int) -> None:
        known = self.all.get(name, NO_RULE_SET)
        if known.includes(rule_set.version):
            return
        if rule_set.includes(known.version):
            self._save(name, rule_set)
            return
        same = [each for each in self.conflicting if (each.name, each.rule_set.version) == (name, rule_set.version)]
        store_ids = sorted({store_id}.union(*(each.store_ids for each in same)))
        self._save_conflicting(
            [
                *(each for each in self.conflicting if each not in same),
                ConflictingRuleSet(name, rule_set, tuple(store_ids)),
            ]
        )

    def _conflicting_with(self, name: str) -> list[RuleSet]:
        return [each.rule_set for each in self.conflicting if each.name == name]

    def hear_store(self, now_ms: int, *, has_heard_all: bool) -> None:
        """Note that a store has nothing that PD lacks."""
        if self._first_heard_ms is None:
            self._first_heard_ms = now_ms
        if self._is_unsure and (has_heard_all or now_ms - self._first_heard_ms >= SURE_AFTER_MS):
            self._is_unsure = False
            self._state.put(RULE_SETS_UNSURE_KEY, False)

    def _save(self, name: str, rule_set: RuleSet) -> None:
        self.all = self.all | {name: rule_set}
        self._state.put(RULE_SETS_KEY, self.all)
        self._save_conflicting(
            [r for r in self.conflicting if r.name != name or not rule_set.includes(r.rule_set.version)]
        )

    def _save_conflicting(self, conflicting: list[ConflictingRuleSet]) -> None:
        if conflicting != self.conflicting:
            self.conflicting = conflicting
            self._state.put(CONFLICTING_RULE_SETS_KEY, conflicting)
