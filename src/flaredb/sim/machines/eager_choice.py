"""A choice of replicas for checks of consistency, whose few reads give no leader a queue."""

from random import Random

from flaredb.client.core.region_cache import Route
from flaredb.client.core.txn.reads.replica_choice import ReplicaChoice


class EagerChoice(ReplicaChoice):
    """Gives an equal share to every follower that has served its last probe."""

    probe_reads = 0

    def helpers(self, route: Route) -> list[Route]:
        """See ReplicaChoice."""
        return [each for each in route.for_replica_reads()[1:] if self.followers[each.store_id].is_known]

    def _has_room(self, _route: Route, _follower: Route, /) -> bool:
        return True

    def is_worth_a_timestamp(self, route: Route) -> bool:
        """See ReplicaChoice."""
        return bool(self.helpers(route))

    def choose(self, _route: Route, helpers: list[Route], rng: Random, /) -> Route | None:
        """See ReplicaChoice."""
        return rng.choice([None, *helpers])
