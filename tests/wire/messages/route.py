"""The tables that say how messages travel."""

from collections.abc import Callable
from dataclasses import dataclass, field

from .samples import names_of


@dataclass
class Routes:
    """Messages that share their codecs. A field is named as "Class.field", with its own class or a base class."""

    send: dict[type, Callable]
    """For each message: encode it as its sender does, and return what its receiver decodes."""

    stays: dict[str, str] = field(default_factory=dict)
    """The fields that deliberately do not arrive, each with the reason."""

    given: dict[str, list] = field(default_factory=dict)
    """The values to try, for fields that cannot take just any."""

    fit: dict[type, Callable] = field(default_factory=dict)
    """Makes a sample valid, where fields of a message depend on each other."""

    def is_staying(self, field):
        return not self.stays.keys().isdisjoint(names_of(*field))


def because(reason, *names):
    """Entries with one reason. "Class.a b" stands for "Class.a" and "Class.b"."""
    parts = (name.rpartition(".") for name in names)
    return {f"{owner}.{last}": reason for owner, _, lasts in parts for last in lasts.split()}
