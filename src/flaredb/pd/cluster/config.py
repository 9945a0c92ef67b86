"""Settings of the placement core. Times in milliseconds."""

import itertools
from dataclasses import field

from flaredb.model.errors import ConfigError
from flaredb.model.keys import format_key
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.support.lazy_dataclasses import dataclass

CLIENT_DEADLINE_MS = 2_000
"""Timeout of calls in official clients (wire facts 3.4); a waiting call must be answered well before it."""


@dataclass(frozen=True, slots=True)
class PdConfig:
    """Configuration of the placement core. It does not change while the process runs."""

    replication: ReplicationConfig = field(default_factory=ReplicationConfig)
    """[replication]: values for a new cluster, also for the initial layout. Saved like ``schedule``."""

    split_keys: tuple[bytes, ...] = ()
    """Keys at which the initial layout is split, ascending; n keys make n + 1 regions. Saved with the first store."""

    initial_stores: int = 0
    """Stores that must register before the initial layout is made; 0: no layout, the first store bootstraps."""

    tso_save_interval_ms: int = 500
    """How far ahead of the clock the upper bound of timestamps is saved."""

    park_ms: int = 1_000
    """How long a call waits while its answer is not known yet."""

    parked_calls_max: int = 1_024
    """Maximum number of waiting calls; further ones get the best known answer at once."""

    store_disconnected_ms: int = 20_000
    """Time without a heartbeat after which a store is Disconnected."""

    schedule: ScheduleConfig = field(default_factory=ScheduleConfig)
    """[schedule]: values for a new cluster. Its first leader saves them, and later ones use those."""

    startup_wait_ms: int = 5 * 60_000
    """After its start PD schedules nothing until most regions have reported, but waits no longer than this."""

    startup_wait_ratio: float = 0.9
    """Share of the regions that must have reported."""

    id_window: int = 1_000
    """Ids reserved on disk at a time; a restart skips what is left of the window."""

    is_started_by_clients: bool = False
    """True for a database directory. A client that needs PD starts it, so none has waited for it to come back."""

    def validate(self) -> None:
        """Raise ConfigError for the first invalid value; the message says what to change."""
        for name in ("tso_save_interval_ms", "parked_calls_max", "id_window"):
            if getattr(self, name) < 1:
                raise ConfigError(f"{name} = {getattr(self, name)} must be at least 1")
        if not 0 <= self.park_ms < CLIENT_DEADLINE_MS:
            raise ConfigError(
                f"park_ms = {self.park_ms} must be below {CLIENT_DEADLINE_MS}: clients give up on a call after that"
            )
        self.replication.validate()
        self.schedule.validate()
        if self.startup_wait_ms < 0 or not 0 <= self.startup_wait_ratio <= 1:
            raise ConfigError("startup_wait_ms must not be negative, and startup_wait_ratio must be 0 to 1")
        self._validate_layout()

    def _validate_layout(self) -> None:
        if self.split_keys and not self.initial_stores:
            raise ConfigError("split keys need initial_stores: how many stores to wait for before placing the regions")
        if self.initial_stores and self.initial_stores < self.replication.max_replicas:
            raise ConfigError(
                f"initial_stores = {self.initial_stores} is less than max-replicas = {self.replication.max_replicas}: "
                "each replica needs a store of its own"
            )
        if self.split_keys and not self.split_keys[0]:
            raise ConfigError("the empty key cannot be a split key, because no key sorts before it")
        for left, right in itertools.pairwise(self.split_keys):
            if left >= right:
                raise ConfigError(f"split keys must ascend: {format_key(left)} comes before {format_key(right)}")
