"""Tells a member of PD from a copy of its directory that is started elsewhere (docs/design/disks.md#identity)."""

import asyncio
import hashlib
import os
import socket
from contextlib import suppress

from flaredb.engine.base import Engine
from flaredb.model.address import without_port
from flaredb.model.errors import ConfigError
from flaredb.pd_member.members import read_cluster_id, read_members
from flaredb.pd_member.recovery import is_recovered
from flaredb.rpc.channels import address_of_url
from flaredb.rpc.this_process import machine_id
from flaredb.security.tls import Tls
from flaredb.server.roll_call.addresses import try_address
from flaredb.server.roll_call.plan import member_targets
from flaredb.server.settings.settings import PdSettings
from flaredb.wire.pd_members import LocalMember, MemberRecord


def site_of(data_path: str) -> int:
    """A number above 0 that differs for two directories in use, even for a cloned machine with the same addresses."""
    name = f"{machine_id()} {socket.gethostname()} {os.path.realpath(data_path)}"
    with suppress(OSError):  # a copy may have been put in the original's place
        name += f" {os.stat(data_path).st_ino}"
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
    if not settings.initial_members and _has_new_addresses(settings, former) and not is_recovered(engine):
        _refuse_move(settings, former, [each for each in records if each.name and each is not former])


def _has_new_addresses(settings: PdSettings, former: MemberRecord) -> bool:
    """Both must differ, because the default peer port gives way to any other if it is in use."""
    clients = settings.advertise_addresses or (settings.address,)
    is_hidden = former.peer_url == without_port(former.peer_url)
    has_peer = is_hidden or _peer_address(settings) == address_of_url(former.peer_url)
    return not has_peer and set(clients).isdisjoint(map(address_of_url, former.client_urls))


def _peer_address(settings: PdSettings) -> str:
    return settings.advertised_peer_address or settings.peer_address


def _refuse_move(settings: PdSettings, former: MemberRecord, others: list[MemberRecord]) -> None:
    if others:
        scheme = "https" if settings.security.has_tls else "http"
        members = (settings.name, _peer_address(settings)), *((it.name, address_of_url(it.peer_url)) for it in others)
        listed = ",".join(f"{name}={scheme}://{address}" for name, address in members)
        raise ConfigError(
            f'PD\'s member "{former.name}" had the peer URL {former.peer_url}, so {settings.data_path} may be a copy, '
            "which would take its place in the original cluster. If the member has moved, set initial-cluster to the "
            f"present peer URLs of all members, such as {listed}; for a second cluster, start with empty directories "
            "and restore a backup"
        )
