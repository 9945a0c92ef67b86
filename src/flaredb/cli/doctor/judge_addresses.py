"""Judges ports and addresses. Pure: observations in, findings out."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from flaredb.cli.doctor.findings import Finding, ok, problem, warning
from flaredb.model.address import Address


class Port(Enum):
    """Result of trying to listen on a configured address."""

    FREE = auto()
    OURS = auto()
    """In use by the process that this configuration is for."""

    TAKEN = auto()
    FORBIDDEN = auto()
    """Only an administrator may listen there."""

    NOT_HERE = auto()
    """The host is not an address of this machine."""

    UNKNOWN_HOST = auto()


class Dialled(Enum):
    """Result of connecting to an address."""

    CONNECTED = auto()
    REFUSED = auto()
    SILENT = auto()
    UNKNOWN_HOST = auto()
    NOT_TRIED = auto()


@dataclass(frozen=True, slots=True)
class Advertised:
    """An address that this process advertises, or one that a store registered with PD."""

    name: str
    """The setting with this address, or the store it belongs to."""

    address: str
    dialled: Dialled = Dialled.NOT_TRIED
    is_loopback: bool = False
    is_own: bool = True
    """True if it is an address of this machine."""


def judge_port(setting: str, address: str, port: Port) -> Finding:
    """Judge whether the process can listen there."""
    host, number = Address.given(address)
    if port == Port.FREE:
        return ok("ports", f"{address} is free for {setting}")
    if port == Port.OURS:
        return ok(
            "ports",
            f"{address} ({setting}) is in use by the process that this configuration is for, which is already running",
        )
    if port == Port.TAKEN:
        return problem(
            "ports",
            f"{address} is taken by another process, so {setting} cannot be served",
            f"find that process with: ss -ltnp 'sport = :{number}'; stop it, or give {setting} another port",
        )
    if port == Port.FORBIDDEN:
        return problem(
            "ports",
            f"this user may not listen on {address}",
            f"give {setting} a port above 1023",
        )
    if port == Port.UNKNOWN_HOST:
        return problem("ports", f"the host of {setting} = {address} cannot be resolved", f"write an address for {host}")
    return problem(
        "ports",
        f"{host} is not an address of this machine, so {setting} cannot be served",
        f"set {setting} to 0.0.0.0:{number}, and the corresponding advertise- setting to {address}",
    )


def judge_advertised(item: Advertised, others: Collection[str], own_address: str, is_running: bool) -> Finding:
    """Judge whether other machines can reach this process at the address.

    ``others`` are the hosts of PD and other stores, except this machine. ``own_address`` is this machine's address as
    seen from them, "" if not known. ``is_running`` is true if the process runs, so that a refused connection matters.
    """
    address = Address.given(item.address)
    port = address.port
    better = f'set {item.name} = "{Address(own_address or "HOST", port)}"'
    if not own_address:
        better += ", where HOST is how the others reach this machine"
    if address.is_wildcard:
        return problem(
            "advertise", f"{item.name} = {item.address}: other processes cannot connect to a wildcard address", better
        )
    if item.dialled == Dialled.UNKNOWN_HOST:
        return problem("advertise", f"{item.name} = {item.address}: this host name cannot be resolved", better)
    if item.is_loopback:
        if others:
            return problem(
                "advertise",
                f"{item.name} = {item.address} is local to this machine, but {_some(others)} must reach it",
                better,
            )
        return ok("advertise", f"{item.name} = {item.address}: local to this machine, like all processes that use it")
    if is_running and item.dialled in (Dialled.REFUSED, Dialled.SILENT):
        return problem(
            "advertise",
            f"{item.name} = {item.address} does not lead to this process ({_dialled(item.dialled)})",
            f"open port {port} in the firewall or forward it here, or {better}",
        )
    if not item.is_own and item.dialled != Dialled.CONNECTED:
        return warning(
            "advertise",
            f"{item.name} = {item.address} is not an address of this machine",
            f"make sure that port {port} there is forwarded here, or {better}",
        )
    return ok("advertise", f"{item.name} = {item.address} can be reached")


def judge_store(
    store_id: int, items: Sequence[Advertised], is_seen_from_afar: bool, spread: bool, is_needed: bool = False
) -> list[Finding]:
    """Judge whether a store can be reached at its addresses. If all have the same problem, it is one finding.

    ``is_seen_from_afar`` is true if PD is on another machine, ``spread`` if the cluster has several machines, and
    ``is_needed`` if regions have no majority, so that the store's data must be kept.
    """
    troubles = [(item, _trouble(item, is_seen_from_afar or spread)) for item in items]
    first = troubles[0][1]
    if first and len(items) > 1 and all(trouble == first for _, trouble in troubles):
        ports = ", ".join(str(Address.given(item.address).port) for item in items)
        host = Address.given(items[0].address).host
        return [_unreached(store_id, f"store {store_id}", f"{host}, ports {ports}", first, is_needed)]
    findings = []
    for item, trouble in troubles:
        if trouble:
            findings.append(_unreached(store_id, f"store {store_id} ({item.name})", item.address, trouble, is_needed))
        else:
            findings.append(ok("reach", f"store {store_id} ({item.name}) can be reached at {item.address}"))
    return findings


class _Trouble(Enum):
    """Why an address does not lead to its store."""

    WILDCARD = auto()
    LOOPBACK = auto()
    UNKNOWN_HOST = auto()
    REFUSED = auto()
    SILENT = auto()


def _trouble(item: Advertised, has_other_machines: bool) -> _Trouble | None:
    if Address.given(item.address).is_wildcard:
        return _Trouble.WILDCARD
    if item.is_loopback and has_other_machines:
        return _Trouble.LOOPBACK
    return {
        Dialled.UNKNOWN_HOST: _Trouble.UNKNOWN_HOST,
        Dialled.REFUSED: _Trouble.REFUSED,
        Dialled.SILENT: _Trouble.SILENT,
    }.get(item.dialled)


def _unreached(store_id: int, name: str, where: str, trouble: _Trouble, is_needed: bool) -> Finding:
    advertise = "set its server.advertise- addresses to what others reach, and start it again"
    restart = (
        "start it; if its disk is lost, start it with an empty --data-dir; "
        "if it never comes back and others can take its replicas, remove it with flaredb ctl store delete "
        f"{store_id}"
    )
    if is_needed:
        restart = "start it again with the data directory it had: regions without a majority may need its replicas"
    what, fix = {
        _Trouble.WILDCARD: (f"{name} is known as {where}, which is not an address to connect to", advertise),
        _Trouble.LOOPBACK: (
            f"{name} is known as {where}, which on every other machine is that machine itself",
            advertise,
        ),
        _Trouble.UNKNOWN_HOST: (
            f"{name} is known as {where}, and that host name cannot be resolved here",
            "add it to DNS (or /etc/hosts), or advertise an IP address",
        ),
        _Trouble.REFUSED: (
            f"{name} cannot be reached at {where}: nothing is listening there",
            restart,
        ),
        _Trouble.SILENT: (
            f"{name} cannot be reached at {where}: no answer",
            "check that the machine is running, and that no firewall blocks the port",
        ),
    }[trouble]
    return problem("reach", what, fix)


def _dialled(dialled: Dialled) -> str:
    return {Dialled.REFUSED: "nothing is listening there", Dialled.SILENT: "no answer"}.get(dialled, "not tried")


def _some(hosts: Collection[str]) -> str:
    found = sorted(hosts)
    return f"{found[0]} and {len(found) - 1} more" if len(found) > 2 else " and ".join(found)
