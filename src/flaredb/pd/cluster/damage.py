"""Records damaged stores, and lets one at a time be replaced (docs/design/disks.md#damage).

The clearance is durable before a store hears of it. It lasts until no region has a replica on that store, or the store
itself gives it back.
"""

from flaredb.model.cluster import StoreState
from flaredb.model.damage import SOUND, Damage, DamageReport
from flaredb.model.ids import StoreId
from flaredb.pd.cluster.live_settings import LiveSettings
from flaredb.pd.cluster.region_tree import RegionTree
from flaredb.pd.cluster.state import DAMAGE_KEY, PdState
from flaredb.pd.cluster.stores import Stores

KEPT_MS = 7 * 86_400_000
"""How long damage is shown after it has healed."""

UNREPORTED_MS = 60_000
"""A store that sends heartbeats for this long, but no report, is no longer damaged."""

TEXT_CHARACTERS_MAX = 500


class DamagedStores:
    """At most one record for each store."""

    def __init__(self, state: PdState, stores: Stores, regions: RegionTree, settings: LiveSettings) -> None:
        """Errors: StateCorrupted."""
        self._state = state
        self._stores = stores
        self._regions = regions
        self._settings = settings
        self.records = {StoreId(each.store_id): each for each in state.read(DAMAGE_KEY, list[Damage]) or ()}
        self._unreported_since_ms: dict[StoreId, int] = {}

    def report(self, report: DamageReport, wall_ms: int) -> str:
        """Record a report. Returns what the store has to wait for, or "". Errors: PdError for an unknown store."""
        store = self._stores.get(StoreId(report.store_id)).meta
        known = self.records.get(store.id)
        if known is None or known.healed_ms:
            known = Damage(store.id, store.address, _printable(report.reason), wall_ms, "")
            if report.is_repaired:
                self._save(known._replace(healed_ms=wall_ms))
        elif report.is_repaired and report.obstacle == SOUND:
            self._save(known._replace(healed_ms=wall_ms))
        if report.is_repaired:
            return ""
        self._unreported_since_ms.pop(store.id, None)
        obstacle = _printable(report.obstacle) or self._other_replacement(store.id)
        self._save(known._replace(obstacle=obstacle))
        return obstacle

    def is_damaged(self, store_id: StoreId) -> bool:
        """True if any replica on the store may be unreadable."""
        return store_id in self.records and not self.records[store_id].healed_ms

    def hear_heartbeat(self, sender: StoreId, now_ms: int, wall_ms: int) -> None:
        """Note what has healed, and forget what has healed long ago."""
        for store_id, damage in list(self.records.items()):
            if not damage.healed_ms:
                since_ms = self._unreported_since_ms.setdefault(store_id, now_ms) if store_id == sender else now_ms
                if self._is_gone(store_id) or now_ms - since_ms > UNREPORTED_MS:
                    self._save(damage._replace(healed_ms=wall_ms))
            elif wall_ms - damage.healed_ms > KEPT_MS:
                del self.records[store_id]
                self._state.put(DAMAGE_KEY, list(self.records.values()))

    def pass_on_settings(self, new_id: StoreId) -> None:
        """Give a new store the labels and weights of the damaged one that it replaces. Its own labels prevail."""
        new = self._stores.get(new_id)
        for old in self._stores:
            if old.meta.replaced_by == new_id and old.meta.id in self.records:
                own = {key.lower() for key, _ in new.meta.labels}
                labels = tuple(label for label in old.meta.labels if label[0].lower() not in own)
                self._stores.set_labels(new, labels, replace_all=False)
                if (weights := self._settings.weights(old.meta.id)) != self._settings.weights(new_id):
                    self._settings.set_weights(new_id, *weights)

    def _other_replacement(self, asking: StoreId) -> str:
        """A store that has come back with an empty disk counts too."""
        for store in self._stores:
            store_id, damage = store.meta.id, self.records.get(store.meta.id)
            has_clearance = damage is not None and not damage.obstacle and not damage.healed_ms
            if store_id != asking and (has_clearance or store.is_replaced) and self._has_replicas(store_id):
                return f"store {store_id} is being replaced first"
        return ""

    def _is_gone(self, store_id: StoreId) -> bool:
        store = self._stores.find(store_id)
        return store is None or store.meta.state == StoreState.TOMBSTONE

    def _has_replicas(self, store_id: StoreId) -> bool:
        return self._regions.tallies.of(store_id).peer_count > 0

    def _save(self, damage: Damage) -> None:
        if self.records.get(StoreId(damage.store_id)) != damage:
            self.records[StoreId(damage.store_id)] = damage
            self._state.put(DAMAGE_KEY, list(self.records.values()))


def _printable(text: str) -> str:
    return "".join(each if each.isprintable() else " " for each in text[:TEXT_CHARACTERS_MAX])
