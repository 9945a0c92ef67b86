"""Profiles: named sets of settings, chosen by ``profile = "tikv"`` in a store's file or by ``--profile tikv``.

The file and the flags override a profile, key by key.
"""

import difflib
from collections.abc import Mapping
from typing import Any

from flaredb.model.errors import ConfigError

PROFILES: Mapping[str, Mapping[str, Any]] = {
    "default": {},
    # The defaults of TiKV 8.5 where FlareDB's differ. Settings for splits and elections are listed even if they are
    # equal, so that the profile does not change with FlareDB's defaults.
    "tikv": {
        # TiKV has no such limits. These allow a scan of a whole region, and other reads beside it.
        "server": {"max-answer-size": "512MiB", "max-answers-size": "1GiB"},
        "raftstore": {
            "raft-base-tick-interval": "1s",
            "raft-heartbeat-ticks": 2,
            "raft-election-timeout-ticks": 10,
            "raft-min-election-timeout-ticks": 10,
            "raft-max-election-timeout-ticks": 20,
            "raft-log-gc-tick-interval": "3s",
            "raft-log-gc-threshold": 50,
            "raft-log-gc-count-limit": 196_608,
            "raft-log-gc-size-limit": "192MiB",
            "pd-heartbeat-tick-interval": "1m",
            "pd-store-heartbeat-tick-interval": "10s",
            "split-region-check-tick-interval": "10s",
        },
        "coprocessor": {
            "region-split-size": "256MiB",
            "region-max-size": "384MiB",
            "region-split-keys": 2_560_000,
            "region-max-keys": 3_840_000,
            "batch-split-limit": 10,
        },
    },
}


def profile_tables(name: object) -> Mapping[str, Any]:
    """Return the settings of a profile. Errors: ConfigError that names the existing profiles."""
    if isinstance(name, str) and name in PROFILES:
        return PROFILES[name]
    nearest = difflib.get_close_matches(str(name), PROFILES, n=1)
    hint = f"did you mean {nearest[0]}?" if nearest else f"there are: {', '.join(PROFILES)}"
    raise ConfigError(f'profile = "{name}" is not known; {hint}')
