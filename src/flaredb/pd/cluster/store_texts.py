"""Checks of the addresses and labels that stores register with. They are saved, sent to clients and shown by tools."""

from __future__ import annotations

from flaredb.model.address import Address
from flaredb.model.cluster import StoreMeta
from flaredb.pd.cluster.messages import PdError, PdErrorKind

TEXT_CHARACTERS_MAX = 1024


def check_addresses(store: StoreMeta) -> None:
    """Refuse a store whose addresses are missing or invalid. Errors: PdError naming the address."""
    if not store.address:
        raise PdError(PdErrorKind.UNKNOWN, f"store {store.id} has no address that clients can connect to")
    for text in filter(None, (store.address, store.peer_address, store.status_address)):
        try:
            address = Address.parse(text)
        except ValueError as error:
            raise PdError(PdErrorKind.INVALID_VALUE, f"store {store.id} has the address {text!a}: {error}") from error
        if address.is_wildcard or not address.port:
            raise PdError(
                PdErrorKind.INVALID_VALUE,
                f"store {store.id} has the address {text}, which others cannot connect to: let it advertise another",
            )


def check_labels(store: StoreMeta) -> None:
    """Refuse labels that are too long or not printable. Errors: PdError naming the label."""
    for key, value in store.labels:
        if not key or not (key + value).isprintable() or len(key + value) > TEXT_CHARACTERS_MAX:
            raise PdError(
                PdErrorKind.INVALID_VALUE,
                f"store {store.id} has the label {key[:80]!a}={value[:80]!a}: "
                f"write printable text of {TEXT_CHARACTERS_MAX:,} characters at most, such as zone=east",
            )
