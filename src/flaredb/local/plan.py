"""The ports of a cluster on this machine, saved in its data directory for the next start."""

import dataclasses
import json
from dataclasses import dataclass
from pathlib import Path

from flaredb.client.directory.layout import MARKER
from flaredb.local.ports import HOST, PortPicker
from flaredb.model.errors import ConfigError

PLAN_FILE = "cluster.json"
PD_PORT, PD_PEER_PORT, STORE_PORT, PEER_PORT, STATUS_PORT = 2379, 2380, 20160, 20170, 20180


@dataclass(frozen=True, slots=True)
class PdPorts:
    """Ports of one PD member."""

    client: int
    peer: int

    @property
    def address(self) -> str:
        """host:port for clients and stores."""
        return f"{HOST}:{self.client}"

    @property
    def peer_url(self) -> str:
        """URL for other members."""
        return f"http://{HOST}:{self.peer}"


@dataclass(frozen=True, slots=True)
class StorePorts:
    """Ports of one store; all different."""

    grpc: int
    peer: int
    status: int

    @property
    def address(self) -> str:
        """host:port for clients."""
        return f"{HOST}:{self.grpc}"

    @property
    def status_address(self) -> str:
        """host:port of the status server."""
        return f"{HOST}:{self.status}"


@dataclass(frozen=True, slots=True)
class ClusterPlan:
    """PD's members and the stores. ``split_keys`` count only when the cluster is created."""

    pds: tuple[PdPorts, ...]
    stores: tuple[StorePorts, ...]
    split_keys: tuple[str, ...]
    founders: int = 1
    """The first so many PD members began together; the others have joined."""

    kind_ports: tuple[dict[str, int], ...] = ()
    """Of each PD member: its ports for "raw" and for "txn" clients only. Empty: there are none."""

    def kind_address(self, kind: str) -> str:
        """As ``pd_address``, for TiKV's "raw" or "txn" clients only."""
        return ",".join(f"{HOST}:{ports[kind]}" for ports in self.kind_ports)

    @property
    def pd_address(self) -> str:
        """host:port of all PD members, separated by commas: the address that clients need."""
        return ",".join(ports.address for ports in self.pds)

    @property
    def replicas(self) -> int:
        """Replicas of each region: three, or as many as there are stores if there are fewer."""
        return min(3, len(self.stores))

    def save(self, directory: Path) -> None:
        """Save the plan in ``directory``."""
        (directory / PLAN_FILE).write_text(json.dumps(dataclasses.asdict(self), indent=2) + "\n", encoding="utf-8")


def load_plan(directory: Path) -> ClusterPlan | None:
    """Load the plan saved in ``directory``; None if there is none.

    Errors: ConfigError if the file is there but not a plan, and for the directory of a database.
    """
    path = directory / PLAN_FILE
    if (directory / MARKER).exists():
        raise ConfigError(f"{directory} is a database of flaredb.open: flaredb grow makes a cluster of it")
    try:
        saved = json.loads(path.read_text(encoding="utf-8"))
        stores = tuple(StorePorts(**ports) for ports in saved["stores"])
        if "pd_port" in saved:  # version 0.1: one PD, without a port for other members
            return ClusterPlan((PdPorts(saved["pd_port"], 0),), stores, tuple(saved["split_keys"]))
        pds = tuple(PdPorts(**ports) for ports in saved["pds"])
        kind_ports = tuple(map(dict, saved.get("kind_ports", ())))
        return ClusterPlan(pds, stores, tuple(saved["split_keys"]), saved["founders"], kind_ports)
    except FileNotFoundError:
        return None
    except (ValueError, TypeError, KeyError) as error:
        raise ConfigError(f"{path} is not readable as a cluster's plan ({error}); choose another --data-dir") from error


def new_plan(
    store_count: int, split_keys: tuple[str, ...], picker: PortPicker, pd_port: int = 0, pd_count: int = 1
) -> ClusterPlan:
    """Plan a cluster on the default ports, or other ones where those are in use. ``pd_port`` 0: PD's default port."""
    client = picker.pick(pd_port) if pd_port else picker.pick_default(PD_PORT)
    first = PdPorts(client, picker.pick_default(PD_PEER_PORT))
    pds = (first, *(_pd_ports(picker) for _ in range(pd_count - 1)))
    return ClusterPlan(pds, tuple(_store_ports(number, picker) for number in range(store_count)), split_keys, pd_count)


def private_plan(store_count: int, split_keys: tuple[str, ...], picker: PortPicker, pd_count: int = 1) -> ClusterPlan:
    """Plan a cluster that avoids the default ports, so that many can run side by side."""
    stores = tuple(private_ports(picker) for _ in range(store_count))
    return ClusterPlan(tuple(_pd_ports(picker) for _ in range(pd_count)), stores, split_keys, pd_count)


def with_kind_ports(plan: ClusterPlan, picker: PortPicker, before: ClusterPlan | None = None) -> ClusterPlan:
    """The plan with a port for each kind of client on every PD member: those of ``before`` where they are free."""
    former = dict(enumerate(before.kind_ports if before else ()))
    ports = (
        {kind: picker.pick(former.get(index, {}).get(kind, 0)) for kind in ("raw", "txn")}
        for index in range(len(plan.pds))
    )
    return dataclasses.replace(plan, kind_ports=tuple(ports))


def private_ports(picker: PortPicker) -> StorePorts:
    """Choose ports for another store that avoid the default ones."""
    return StorePorts(picker.pick(), picker.pick(), picker.pick())


def next_ports(plan: ClusterPlan, picker: PortPicker) -> StorePorts:
    """Choose ports for another store of this cluster: the default ones where they are free."""
    return _store_ports(len(plan.stores), picker)


def renewed_plan(
    before: ClusterPlan, store_count: int, picker: PortPicker, pd_port: int = 0, pd_count: int = 0
) -> ClusterPlan:
    """Plan another start of the same cluster: its former ports where they are free, and more stores or PD members if
    asked for. ``pd_count`` 0: as many as before.

    Errors: ConfigError for fewer stores or PD members than the cluster has data on.
    """
    for count, has, what, option in (
        (store_count, len(before.stores), "stores", "--stores"),
        (pd_count or len(before.pds), len(before.pds), "PD members", "--pd"),
    ):
        if count < has:
            raise ConfigError(
                f"the data is on {has} {what}; start it with {option} {has} or more, or choose another --data-dir"
            )
    first = before.pds[0]
    pds = [PdPorts(picker.pick(pd_port or first.client), picker.pick(first.peer))]
    pds += [PdPorts(picker.pick(ports.client), picker.pick(ports.peer)) for ports in before.pds[1:]]
    pds += [_pd_ports(picker) for _ in range((pd_count or len(pds)) - len(pds))]
    kept = tuple(
        StorePorts(picker.pick(ports.grpc), picker.pick(ports.peer), picker.pick(ports.status))
        for ports in before.stores
    )
    added = tuple(_store_ports(number, picker) for number in range(len(kept), store_count))
    return ClusterPlan(tuple(pds), kept + added, before.split_keys, before.founders)


def _pd_ports(picker: PortPicker) -> PdPorts:
    return PdPorts(picker.pick(), picker.pick())


def _store_ports(number: int, picker: PortPicker) -> StorePorts:
    if number >= PEER_PORT - STORE_PORT:
        return StorePorts(picker.pick(), picker.pick(), picker.pick())
    return StorePorts(*(picker.pick_default(first + number) for first in (STORE_PORT, PEER_PORT, STATUS_PORT)))
