"""The state that the parts of the tour share."""

from dataclasses import dataclass, field

from flaredb import Client
from flaredb.cli.tour.report import TourReport
from flaredb.local.cluster import LocalCluster
from flaredb.local.probe import Probe
from flaredb.model.errors import FlareDBError


class TourFailed(FlareDBError):
    """The cluster did not behave as it must; the message says how."""


@dataclass(slots=True)
class Tour:
    """A running tour. Invariant: ``expected`` has every acknowledged write."""

    cluster: LocalCluster
    client: Client
    probe: Probe
    report: TourReport
    expected: dict[bytes, bytes] = field(default_factory=dict)
