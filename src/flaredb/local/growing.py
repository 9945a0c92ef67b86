"""Turns a database directory into the first node of a cluster of three (docs/design/deploy.md#directories).

Its PD and store keep their data, and get fixed addresses. Two more nodes join with empty directories, and PD copies
every region to them. A node is a directory with the ordinary configuration files of a PD member and of stores. One that
is added later needs no member.
"""

import asyncio
import logging
import os
import re
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from flaredb.client.directory import layout
from flaredb.client.directory.locks import USERS
from flaredb.client.directory.use import STOP_S, Directory, wait
from flaredb.local import plan, store_processes
from flaredb.local.certificates import CLIENT_NAME, LocalCertificates
from flaredb.local.node_members import current_members
from flaredb.local.ports import HOST, PortPicker
from flaredb.local.supervisor import Command
from flaredb.local.waiting import wait_until
from flaredb.model.address import Address
from flaredb.model.errors import ConfigError
from flaredb.model.labels import HOST_LABEL
from flaredb.rpc.admin import StoreAdmin
from flaredb.security import certificates
from flaredb.server.listening import bind
from flaredb.server.settings.memory import budget_of_each
from flaredb.server.settings.settings import PROCESSES_MAX, load_store_settings
from flaredb.server.settings.toml_file import dump_toml, merge, read_toml
from flaredb.server.store.pd_members import share_members
from flaredb.status.pd_http import Pd
from flaredb.status.store_pages import is_loopback
from flaredb.wire.admin import CheckFiles

NODES = (".", "node-2", "node-3")
"""The directories of the nodes, in that of the database."""

PD_CONFIG, STORE_CONFIG = "pd.toml", "store.toml"
COMMON_NAME_MAX = 64
_DEFAULT_PORTS = (plan.PD_PORT, plan.PD_PEER_PORT, plan.STORE_PORT, plan.PEER_PORT, plan.STATUS_PORT)

log = logging.getLogger(__name__)


class Node(NamedTuple):
    """The addresses of one node."""

    pd: Address
    pd_peer: Address
    store: Address
    store_peer: Address
    status: Address


def grow(path: str, hosts: Sequence[str], processes: int | str | None = None) -> None:
    """Prepare the nodes: on ``hosts``, the first being this machine, or else all on this machine. Starts none of them.

    Post: after an error the directory is still a database of its own. Errors: ConfigError; those of the servers.
    """
    nodes = _nodes_on(hosts, processes) if hosts else _nodes_here()
    is_apart = len({node.pd.host for node in nodes}) == len(nodes)
    stores = [_machine_tables(node, processes, is_apart) for node in nodes]
    if not hosts:
        budget_bytes = budget_of_each(0, len(NODES))
        budget_of_each(budget_bytes, processes if isinstance(processes, int) and processes else 1)
        # On one machine all stores stop together, so none could take over leaders.
        shared = {"memory-usage-limit": budget_bytes, "server": {"graceful-shutdown-timeout": "0s"}}
        stores = [merge(shared, tables) for tables in stores]
    directory = Directory(path, create=False)
    _want_replicas(directory, is_apart)
    with directory.locks.trying(USERS) as is_unused:
        if not (is_unused and wait_until(lambda: not directory.locks.has_servers(), STOP_S)):
            raise _in_use(directory.path)
        _write_nodes(directory.path, nodes, stores, is_one_machine=not hosts)


def add_node(path: str, host: str, labels: dict[str, str], processes: int | str | None, has_pd: bool) -> str:
    """Prepare one more node, and return the name of its directory in ``path``. Errors: ConfigError."""
    node, root = _node_on(host), layout.claim(path, create=False)
    cluster = layout.read_marker(root).cluster
    if not cluster:
        raise ConfigError(f"{root} is not a cluster yet: run flaredb grow without --add first")
    if not (root / layout.CERTS / "ca.key").exists():
        raise ConfigError(
            f"{root} lacks the key of the certificate authority: run this on the first machine, or copy "
            f"{layout.CERTS}/ca.key from there"
        )
    if not (members := current_members(root)):
        log.warning("PD does not answer, so the new node will look for it at %s", ", ".join(cluster))
    cluster = members or cluster
    if str(node.pd) in cluster:
        raise ConfigError(f"{host} is a node with a member of PD already: to replace it, see docs/recovery.md")
    hosts = {Address.given(address).host for address in cluster}
    if all(map(is_loopback, hosts)) and not is_loopback(node.pd.host):
        raise ConfigError(f"the nodes of {root} listen on this machine only, so {host} could not reach them")
    suffix = re.sub(r"[^\w.]+", "-", host).strip("-")
    directory = root / f"node-{suffix}"
    if directory.exists():
        raise ConfigError(f"{directory} exists already: move it to {host}, and run flaredb node on it")
    store = merge(_store_tables(node, Path(), cluster), _machine_tables(node, processes, node.pd.host not in hosts))
    files = {STORE_CONFIG: merge(store, {"server": {"labels": labels}})}
    if has_pd:
        files[PD_CONFIG] = _pd_tables(f"pd-{suffix}", node, Path(), cluster)
    try:
        _write_node(directory, directory.name[:COMMON_NAME_MAX], node, files, root / layout.CERTS)
        layout.write_marker(directory, cluster, NODES[:1])
    except BaseException:
        shutil.rmtree(directory, ignore_errors=True)
        raise
    return directory.name


def _want_replicas(directory: Directory, is_apart: bool) -> None:
    """PD keeps these settings with its data, and ignores those of its file."""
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
        pd.post("/config", {"max-replicas": len(NODES), "isolation-level": HOST_LABEL if is_apart else ""})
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


def _nodes_on(hosts: Sequence[str], processes: int | str | None) -> list[Node]:
    if len(hosts) != len(NODES):
        raise ConfigError(f"name {len(NODES)} hosts, this machine first, or none to have all nodes on this machine")
    nodes = [_node_on(host) for host in hosts]
    further = 3 * ((PROCESSES_MAX if isinstance(processes, str) else processes or 1) - 1)
    addresses = [address for node in nodes for address in node]
    addresses += [Address(node.pd.host, node.status.port + 1 + more) for node in nodes for more in range(further)]
    if len(set(addresses)) < len(addresses):
        apart = len(Node._fields) + further
        raise ConfigError(f"two nodes would have the same port: name different hosts, or ports that are {apart} apart")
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


def _write_nodes(root: Path, nodes: list[Node], stores: list[dict[str, Any]], is_one_machine: bool) -> None:
    cluster = tuple(str(node.pd) for node in nodes)
    authority = root / layout.CERTS
    shutil.rmtree(authority, ignore_errors=True)
    certificates.create_ca(authority)
    for number, (name, node, store) in enumerate(zip(NODES, nodes, stores, strict=True), 1):
        directory, base = root / name, Path(name if is_one_machine else ".")
        pd = _pd_tables(f"pd-{number}" if number > 1 else "pd", node, base, cluster)
        files = {PD_CONFIG: pd, STORE_CONFIG: merge(_store_tables(node, base, cluster), store)}
        _write_node(directory, f"node-{number}", node, files, authority)
        if number > 1 and not is_one_machine:
            layout.write_marker(directory, cluster, NODES[:1])
    os.sync()  # the marker makes it final, so all other files must be on disk before it
    layout.write_marker(root, cluster, NODES if is_one_machine else NODES[:1])


def _write_node(directory: Path, name: str, node: Node, files: dict[str, dict[str, Any]], authority: Path) -> None:
    directory.mkdir(mode=0o700, exist_ok=True)
    certs = directory / layout.CERTS
    certificates.create_node(certs, [node.pd.host], name=name, ca_directory=authority, overwrite=True)
    certificates.create_client(certs, CLIENT_NAME, ca_directory=authority, overwrite=True)
    for file, tables in files.items():
        (directory / file).write_text(dump_toml(tables), encoding="utf-8")


def _pd_tables(name: str, node: Node, base: Path, cluster: tuple[str, ...]) -> dict[str, Any]:
    return {
        "name": name,
        # It counts only without data. The first member must not begin another cluster then.
        "join": ",".join(f"https://{address}" for address in cluster if address != str(node.pd)),
        "data-dir": str(base / layout.PD),
        "client-urls": f"https://{node.pd}",
        "peer-urls": f"https://{node.pd_peer}",
        "security": LocalCertificates(base / layout.CERTS).settings("cacert-path"),
        "log": {"file": {"filename": str(base / "pd.log")}},
    }


def _machine_tables(node: Node, processes: int | str | None, is_alone: bool) -> dict[str, Any]:
    """A node uses all cores if it is alone on its host, and was not confined to five ports."""
    if processes is None and is_alone and node.pd.port == plan.PD_PORT:
        processes = "auto"
    tables: dict[str, Any] = {"processes": processes} if processes else {}
    if is_alone:
        tables["server"] = {"labels": {HOST_LABEL: node.pd.host}}
    return tables


def _store_tables(node: Node, base: Path, cluster: tuple[str, ...]) -> dict[str, Any]:
    return {
        "server": {"addr": str(node.store), "peer-addr": str(node.store_peer), "status-addr": str(node.status)},
        "storage": {"data-dir": str(base / layout.STORE)},
        "pd": {"endpoints": list(cluster)},
        "security": LocalCertificates(base / layout.CERTS).settings("ca-path"),
        "log": {"file": {"filename": str(base / "store.log")}},
    }


def commands_of(nodes: Sequence[str], labels: dict[str, str], processes: int | str | None) -> list[Command]:
    """The commands that run the nodes. It also arranges their stores' directories.

    Pre: the working directory is that of the database. Errors: ConfigError.
    """
    located = ["--labels", ",".join(map("=".join, labels.items()))] if labels else []
    flags: dict[str, Any] = {"server": {"labels": labels}}
    if processes is not None:
        flags["processes"] = processes
    commands, cluster = [], layout.read_marker(Path()).cluster
    for node in map(Path, nodes):
        if (node / PD_CONFIG).exists() or (node / layout.PD).exists():
            commands.append(_pd_command(node / PD_CONFIG, cluster, located))
        settings = load_store_settings(node / STORE_CONFIG, flags)
        server = ["server", "--config", str(node / STORE_CONFIG), *located]
        count = store_processes.count_of(settings, len(nodes))
        data_dir, endpoints = settings.storage.data_dir, settings.pd_addresses
        is_new = not any(Path(data_dir).glob("*"))
        single = Command([*server, "--processes=0"], data_dir)
        commands += store_processes.prepare(settings, count, server) if count else [single]
        if is_new:  # as on a machine that replaces a lost one; a copy with other endpoints must not learn them
            share_members(Path(data_dir), endpoints, cluster)
    return commands


def _pd_command(config: Path, cluster: Sequence[str], flags: list[str]) -> Command:
    """A member without data joins through today's members too, which its file may not name."""
    tables = read_toml(config)
    if join := str(tables.get("join", "")):
        urls = dict.fromkeys((*(f"https://{address}" for address in cluster), *join.split(",")))
        flags = [*flags, "--join", ",".join(url for url in urls if url != tables.get("client-urls"))]
    return Command(["pd", "--config", str(config), *flags], str(tables.get("data-dir", "")))
