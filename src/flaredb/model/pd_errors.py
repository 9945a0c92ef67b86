"""Errors of calls to PD, as their callers see them."""

from flaredb.model.errors import ConfigError, FlareDBError

LEADERLESS = "PD-Leaderless"
"""Header of the response to an HTTP ping, from a member that knows no leader."""

NO_LEADER = "PD has no leader now: try again, and look at the other members"
"""Body of the HTTP 503 for a request that was not carried out. Other versions compare this text."""


class PdError(FlareDBError):
    """A call to PD failed. ``retryable`` tells whether the same call can succeed later."""


class PdUnavailable(PdError):
    """No PD member, or not its leader, answered in time."""

    retryable = True


class PdAbsent(PdUnavailable):
    """No process listens at PD's addresses, or their host names are unknown."""


class PdNotBootstrapped(PdError):
    """The cluster has no regions yet."""

    retryable = True


class PdAlreadyBootstrapped(PdError):
    """Another store has already created the first region."""


class PdClusterMismatch(PdError):
    """PD belongs to another cluster than this process."""

    def __init__(self, message: str, found: str = "PD belongs to another cluster") -> None:
        """``found`` says in words which cluster PD belongs to."""
        super().__init__(message)
        self.found = found


class PdStoreTombstone(PdError):
    """The store was removed from the cluster for good; its id is never used again."""


class PdStoreDuplicate(PdError):
    """Another process runs as this store, or this one's data directory is an older copy."""


class PdRefused(PdError):
    """PD refused the call; the text is PD's."""


class PdDenied(PdRefused):
    """The caller's certificate does not give it the right to this call."""


class PdRegionNotFound(PdRefused):
    """PD knows no such region, or nothing about it."""


REFUSALS: dict[str, type[PdError]] = {
    "NOT_BOOTSTRAPPED": PdNotBootstrapped,
    "ALREADY_BOOTSTRAPPED": PdAlreadyBootstrapped,
    "STORE_TOMBSTONE": PdStoreTombstone,
    "REGION_NOT_FOUND": PdRegionNotFound,
    "DUPLICATED_ENTRY": PdStoreDuplicate,
}
"""By the name of PD's error type. All other types are PdRefused."""


class MemberRemoved(ConfigError):
    """The data directory is that of a member that was removed from PD."""


OUTCOME_UNKNOWN = "it is unknown whether the command took effect"
"""Ends the error for an order that PD may have carried out, or may still carry out."""
