"""The labels that say where a store or a member of PD runs."""

from collections.abc import Collection, Iterable
from typing import NamedTuple

ZONE_LABEL = "zone"
HOST_LABEL = "host"


def label_value(labels: Iterable[tuple[str, str]], name: str) -> str:
    """The value of a label, "" if it is missing. Case is ignored."""
    return next((value.lower() for key, value in labels if key.lower() == name.lower()), "")


class Place(NamedTuple):
    """Where a store runs: its labels host and zone, which may be empty, and the host in its address."""

    host: str
    zone: str
    address_host: str

    @staticmethod
    def of(labels: Collection[tuple[str, str]], address: str) -> Place:
        """That of a store with these labels, at host:port."""
        return Place(
            label_value(labels, HOST_LABEL), label_value(labels, ZONE_LABEL), address.rpartition(":")[0].lower()
        )

    def may_be(self, other: Place) -> bool:
        """True if at most a missing label sets the two apart."""
        is_beside = self.host == other.host if self.host and other.host else self.address_host == other.address_host
        return is_beside and len({self.zone, other.zone} - {""}) < 2
