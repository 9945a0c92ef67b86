"""Turns a database directory into the first node of a cluster of three (ADR 58).

Its PD and store keep their data, and get fixed addresses. Two more nodes join with empty directories, and PD copies
every region to them. A node is a directory with the ordinary configuration files of a PD member and a store.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from flaredb.client.directory import layout
from flaredb.client.directory.locks import USERS
from flaredb.client.directory.use import STOP_S, Directory, wait
from flaredb.local import plan
from flaredb.local.certificates import CLIENT_NAME, LocalCertificates
from flaredb.local.ports import HOST, PortPicker
from flaredb.local.waiting import wait_until
from flaredb.model.address import Address
from flaredb.model.errors import ConfigError
from flaredb.rpc.admin import StoreAdmin
from flaredb.security import certificates
from flaredb.server.listening import bind
from flaredb.server.settings.memory import budget_of_each
from flaredb.server.settings.toml_file import dump_toml
from flaredb.status.pd_http import Pd
from flaredb.wire.admin import CheckFiles

NODES = (".", "node-2", "node-3")
"""The directories of the nodes, in that of the database."""

PD_CONFIG, STORE_CONFIG = "pd.toml", "store.toml"
_DEFAULT_PORTS = (plan.PD_PORT, plan.PD_PEER_PORT, plan.STORE_PORT, plan.PEER_PORT, plan.STATUS_PORT)


class Node(NamedTuple):
    """The addresses of one node."""

    pd: Address
    pd_peer: Address
    store: Address
    store_peer: Address
    status: Address


def grow(path: str, hosts: Sequence[str]) -> None:
    """Prepare the nodes: on ``hosts``, the first being this machine, or else all on this machine. Starts none of them.

    Post: after an error the directory is still a database of its own. Errors: ConfigError; those of the servers.
    """
    nodes = _nodes_on(hosts) if hosts else _nodes_here()
    directory = Directory(path, create=False)
    _want_replicas(directory)
    with directory.locks.trying(USERS) as is_unused:
        if not (is_unused and wait_until(lambda: not directory.locks.has_servers(), STOP_S)):
            raise _in_use(directory.path)
        _write_nodes(directory.path, nodes, is_one_machine=not hosts)


def _want_replicas(directory: Directory) -> None:
    """PD keeps this setting with its data, and ignores that of its file."""
    try:
        if directory.cluster:
            raise ConfigError(f"{directory.path} has grown already: flaredb node starts it")
        if directory.locks.has_users():
            raise _in_use(directory.path)
        wait(directory.starting())
        pd = Pd(directory.url)
        if damage := asyncio.run(_damage(pd)):  # its region could never be copied, and a cluster cannot be salvaged
            advice = layout.salvage_advice(directory.path)
            raise ConfigError(f"{directory.path} is damaged, so it cannot grow: {damage[0]}; {advice}")
        pd.post("/config", {"max-replicas": len(NODES)})
    finally:
        wait(directory.closing())


async def _damage(pd: Pd) -> list[str]:
    found: list[str] = []
    for store in pd.stores():
        async with StoreAdmin(store.address, pd.tls) as admin:
            found += (await admin.transfer(CheckFiles())).damage
    return found


def _in_use(path: Path) -> ConfigError:
    return ConfigError(f"{path} is open in another process: end that first")


def _nodes_here() -> list[Node]:
    picker = PortPicker()
    return [Node(*(Address(HOST, picker.pick()) for _ in Node._fields)) for _ in NODES]


def _nodes_on(hosts: Sequence[str]) -> list[Node]:
    if len(hosts) != len(NODES):
        raise ConfigError(f"name {len(NODES)} hosts, this machine first, or none to have all nodes on this machine")
    nodes = [_node_on(host) for host in hosts]
    addresses = [address for node in nodes for address in node]
    if len(set(addresses)) < len(addresses):
        raise ConfigError("two nodes would have the same port: name different hosts, or ports that are five apart")
    for address in nodes[0]:
        try:
            bind(address).close()
        except OSError as error:
            reason = f"cannot listen on {address}: {error.strerror or error}"
            raise ConfigError(f"{reason}; the first host must be this machine, and its ports free") from error
    return nodes


def _node_on(text: str) -> Node:
    """The default ports, or PD's port and the four after it."""
    try:
        given = Address.parse(text, plan.PD_PORT)
        if not given.host or given.is_wildcard or not 0 < given.port <= 65_536 - len(Node._fields):
            raise ValueError("write the name or address by which the others reach it, and a port if you want")
    except ValueError as error:
        raise ConfigError(f'"{text}" is not a valid host: {error}') from error
    ports = _DEFAULT_PORTS if given.port == plan.PD_PORT else range(given.port, given.port + len(Node._fields))
    return Node(*(Address(given.host, port) for port in ports))


def _write_nodes(root: Path, nodes: list[Node], is_one_machine: bool) -> None:
    cluster = tuple(str(node.pd) for node in nodes)
    authority = root / layout.CERTS
    shutil.rmtree(authority, ignore_errors=True)
    certificates.create_ca(authority)
    for number, (name, node) in enumerate(zip(NODES, nodes, strict=True), 1):
        directory = root / name
        directory.mkdir(mode=0o700, exist_ok=True)
        certs = directory / layout.CERTS
        certificates.create_node(certs, [node.pd.host], name=f"node-{number}", ca_directory=authority, overwrite=True)
        certificates.create_client(certs, CLIENT_NAME, ca_directory=authority, overwrite=True)
        base = Path(name if is_one_machine else ".")
        pd, store = _pd_tables(number, node, base, cluster), _store_tables(node, base, cluster, is_one_machine)
        for file, tables in ((PD_CONFIG, pd), (STORE_CONFIG, store)):
            (directory / file).write_text(dump_toml(tables), encoding="utf-8")
        if number > 1 and not is_one_machine:
            layout.write_marker(directory, cluster, NODES[:1])
    os.sync()  # the marker makes it final, so all other files must be on disk before it
    layout.write_marker(root, cluster, NODES if is_one_machine else NODES[:1])


def _pd_tables(number: int, node: Node, base: Path, cluster: tuple[str, ...]) -> dict[str, Any]:
    named = {"name": f"pd-{number}"} if number > 1 else {}
    return named | {
        # It counts only without data. The first member must not begin another cluster then.
        "join": ",".join(f"https://{address}" for address in cluster if address != str(node.pd)),
        "data-dir": str(base / layout.PD),
        "client-urls": f"https://{node.pd}",
        "peer-urls": f"https://{node.pd_peer}",
        "security": LocalCertificates(base / layout.CERTS).settings("cacert-path"),
        "log": {"file": {"filename": str(base / "pd.log")}},
    }


def _store_tables(node: Node, base: Path, cluster: tuple[str, ...], is_one_machine: bool) -> dict[str, Any]:
    addresses = {"addr": str(node.store), "peer-addr": str(node.store_peer), "status-addr": str(node.status)}
    # On one machine all stores stop together, so none could take over leaders.
    more = {"graceful-shutdown-timeout": "0s"} if is_one_machine else {}
    shared = {"memory-usage-limit": budget_of_each(0, len(NODES))} if is_one_machine else {}
    return shared | {
        "server": addresses | more,
        "storage": {"data-dir": str(base / layout.STORE)},
        "pd": {"endpoints": list(cluster)},
        "security": LocalCertificates(base / layout.CERTS).settings("ca-path"),
        "log": {"file": {"filename": str(base / "store.log")}},
    }


def commands_of(nodes: Sequence[str], labels: str = "") -> list[list[str]]:
    """The arguments of ``flaredb`` that run the nodes, in the directory of the database."""
    servers = (("pd", PD_CONFIG), ("server", STORE_CONFIG))
    located = ["--labels", labels] if labels else []
    return [[command, "--config", str(Path(node, file)), *located] for node in nodes for command, file in servers]
