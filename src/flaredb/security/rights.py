"""What the owner of a certificate may do. Pure.

| right | by default held by | allows |
|---|---|---|
| CLIENT | every certificate of the CA | reading and writing data, PD's answers for clients, status pages |
| STORE | certificates for servers | speaking as a store, to other stores and to PD |
| PD | certificates for servers | speaking as a member of PD |
| OPERATOR | clients named "operator", and PD | giving orders to PD: moving, removing, changing settings |

A list of names in the settings replaces the default of its right.
"""

from collections.abc import Collection
from enum import Flag, auto

from flaredb.support.lazy_dataclasses import dataclass


class Right(Flag):
    """Rights of a connection."""

    NONE = 0
    CLIENT = auto()
    STORE = auto()
    PD = auto()
    OPERATOR = auto()
    ALL = CLIENT | STORE | PD | OPERATOR


@dataclass(frozen=True, slots=True)
class Owner:
    """The owner that a certificate names."""

    name: str
    """The common name."""

    alternative_names: Collection[str] = ()
    may_serve: bool = False
    """True if it is a certificate for servers, as stores and PD have."""

    def is_named_in(self, names: Collection[str]) -> bool:
        """True if ``names`` has exactly one of its names."""
        return self.name in names or any(name in names for name in self.alternative_names)


ANONYMOUS = "anonymous"
"""The name by which rights are granted to clients without a certificate."""


@dataclass(frozen=True, slots=True)
class Caller:
    """Who is at the other end of a connection."""

    name: str = ""
    """The common name of its certificate, or else the first alternative one; "" without a certificate."""

    host: str = ""
    """Its IP address."""

    is_client: bool = False
    """True if it has only the right CLIENT. Rights by prefix concern no others."""

    @property
    def label(self) -> str:
        """What operators see: the name, or without one the address."""
        return self.name or self.host

    def described(self, reported: str = "") -> str:
        """For operators: what it has reported of itself, its address, and the name in its certificate."""
        certificate = f" with the certificate {self.name}" if self.name else ""
        return f"{reported or 'a client'} at {self.host or 'this machine'}{certificate}"


NOBODY = Caller()


@dataclass(frozen=True, slots=True)
class AllowLists:
    """Names that have a right. Names are compared exactly; an empty list stands for the default of its right."""

    client_common_names: Collection[str] = ()
    client_alternative_names: Collection[str] = ()
    stores: Collection[str] = ()
    pd: Collection[str] = ()
    operators: Collection[str] = ("operator",)

    def rights_of(self, owner: Owner) -> Right:
        """The rights of a certificate's owner. Stores, PD and operators may do what clients may."""
        rights = Right.NONE
        if owner.is_named_in(self.stores) if self.stores else owner.may_serve:
            rights |= Right.STORE
        if owner.is_named_in(self.pd) if self.pd else owner.may_serve:
            rights |= Right.PD | Right.OPERATOR
        if owner.is_named_in(self.operators):
            rights |= Right.OPERATOR
        if rights or self._is_client(owner):
            rights |= Right.CLIENT
        return rights

    def _is_client(self, owner: Owner) -> bool:
        if not self.client_common_names and not self.client_alternative_names:
            return True
        alternatives = self.client_alternative_names
        return owner.name in self.client_common_names or any(name in alternatives for name in owner.alternative_names)
