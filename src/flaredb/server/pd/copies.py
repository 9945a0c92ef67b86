"""Tells a member of PD from a copy of its directory that is started elsewhere (docs/design/disks.md#identity)."""

import asyncio
import hashlib
import os
import socket

from flaredb.engine.base import Engine
from flaredb.model.errors import ConfigError
from flaredb.pd_member.members import read_cluster_id, read_members
from flaredb.rpc.channels import address_of_url
from flaredb.rpc.this_process import machine_id
from flaredb.security.tls import Tls
from flaredb.server.roll_call.addresses import try_address
from flaredb.server.roll_call.plan import member_targets
from flaredb.server.settings.settings import PdSettings
from flaredb.wire.pd_members import LocalMember


def site_of(data_path: str) -> int:
    """A number above 0 that differs for two directories in use, even for a cloned machine with the same addresses."""
    name = f"{machine_id()} {socket.gethostname()} {os.path.join(os.getcwd(), data_path)}"
    return int.from_bytes(hashlib.sha256(os.fsencode(name)).digest()[:7]) + 1


async def refuse_copy(engine: Engine, me: LocalMember, settings: PdSettings, site: int, tls: Tls) -> None:
    """Raise ConfigError if this may be a copy, which the original's group would take for a member that has moved.

    So it is if the member still runs at its former site, or if it has a new peer URL and knows no others than theirs.
    """
    records = read_members(engine)
    former = next((record for record in records if record.id == me.member_id), None)
    if former is None or former.site == site:
        return
    targets = member_targets(former, read_cluster_id(engine), me.group_id)
    failures = await asyncio.gather(*(try_address(target, tls) for target in targets))
    if None in failures:
        raise ConfigError(
            f'{engine.path} is a copy of the data directory of PD\'s member "{former.name}", which is running at '
            f"{targets[failures.index(None)].address}. To move that member, stop it first; for a second cluster, "
            "start with empty directories and restore a backup"
        )
    address = settings.advertised_peer_address or settings.peer_address
    if len(records) > 1 and not settings.initial_members and address != address_of_url(former.peer_url):
        others = (f"{each.name}={each.peer_url}" for each in records if each is not former and each.name)
        listed = ",".join((f"{settings.name}={former.peer_url.partition('//')[0]}//{address}", *others))
        raise ConfigError(
            f'PD\'s member "{former.name}" had the peer URL {former.peer_url}, so {engine.path} may be a copy, which '
            "would take its place in the original cluster. If the member has moved, give it the present peer URLs of "
            f"all members, such as --initial-cluster {listed}; for a second cluster, start with empty directories and "
            "restore a backup"
        )
