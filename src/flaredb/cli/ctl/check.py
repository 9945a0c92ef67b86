"""``flaredb ctl check``: verifies all files and compares all replicas now."""

import asyncio
from typing import Any, NamedTuple

import click

from flaredb.cli.exits import EXIT_DONE, EXIT_FAILURE, EXIT_NO
from flaredb.cli.grammar import CommonCommand, Session, is_directory, pass_session
from flaredb.cli.kv.progress import Progress
from flaredb.cli.output import Column, Table
from flaredb.cli.terminal import echo
from flaredb.client.directory.layout import salvage_advice
from flaredb.model.errors import FlareDBError
from flaredb.model.limits import MIB
from flaredb.rpc.admin import StoreAdmin
from flaredb.rpc.channels import address_of_url
from flaredb.status.pd_answers import Region
from flaredb.status.pd_http import Pd
from flaredb.status.words import count
from flaredb.wire.admin import Check, CheckFiles, CompareReplicas

SOUND, DAMAGED, UNCHECKED = "sound", "damaged", "not checked"
ATTEMPTS_MAX = 5
RETRY_S = 1.0
"""A region's leader can change at any time."""

_MEMBER = "PD "
_COMPARISONS = {
    "equal": (SOUND, ""),
    "rebuilt": (DAMAGED, "a replica differed from the majority, and is being rebuilt"),
    "unreadable": (DAMAGED, "a replica cannot be read"),
    "unclear": (DAMAGED, "its replicas differ, and no majority agrees"),
}


class Finding(NamedTuple):
    """One row of the output."""

    what: str
    result: str
    detail: str


@click.command(cls=CommonCommand, short_help="look for damage in all data now")
@pass_session
def check(session: Session) -> int:
    """Verify the checksums in all files of the stores and of PD, and compare the replicas of each region.

    The servers keep serving, and treat damage as if a read had met it. The exit status is 3 if there is damage, and
    otherwise 1 if something could not be checked.
    """
    findings = asyncio.run(_check(session.pd))
    table = Table([Column(name) for name in Finding._fields])
    table.rows.extend(map(list, findings))
    session.show([finding._asdict() for finding in findings], table)
    results = {finding.result for finding in findings}
    if DAMAGED in results:
        echo(f"flaredb: there is damage; {_advice(session, findings)}", err=True)
    return EXIT_NO if DAMAGED in results else EXIT_FAILURE if UNCHECKED in results else EXIT_DONE


def _advice(session: Session, findings: list[Finding]) -> str:
    from flaredb.cli.directories import served

    if is_directory(session.location) and not (directory := served(session.location)).cluster:
        return salvage_advice(directory.path)
    members = {each.what: each.result for each in findings if each.what.startswith(_MEMBER)}
    results = [*members.values()]
    if DAMAGED not in results:
        return "keep all data directories, and see flaredb doctor"
    if 2 * results.count(SOUND) > len(results):
        return "for a store, see flaredb doctor; replace a damaged member of PD as if its disk were lost"
    return (
        "for a store, see flaredb doctor. PD has no majority of sound members, so keep it running, and save its state "
        "with flaredb ctl pd backup FILE; flaredb pd recover --from-backup rebuilds it from that"
    )


async def _check(pd: Pd) -> list[Finding]:
    places = {f"store {store.id}": store.address for store in pd.stores() if store.state != "Tombstone"}
    places |= {
        _MEMBER + each.name: address_of_url(each.client_urls[0]) for each in pd.members().all if each.client_urls
    }
    found = await asyncio.gather(*(_check_files(pd, *place) for place in places.items()))
    findings = [finding for some in found for finding in some]
    absent = {finding.what for finding in findings if finding.result == UNCHECKED}
    key, equal = b"", 0
    with Progress("compared", "region") as progress:
        while len(places) > 2:  # else there is one store
            region, finding = await _compare(pd, key, absent)
            if finding.result == SOUND:
                progress.tell(equal := equal + 1)
            else:
                findings.append(finding)
            if not (key := region.end_key):
                break
    return findings + [Finding(count(equal, "region"), SOUND, "all replicas are equal")] * bool(equal)


async def _check_files(pd: Pd, what: str, address: str) -> list[Finding]:
    try:
        checked = await _ask(pd, address, CheckFiles())
    except FlareDBError as error:
        return [Finding(what, UNCHECKED, str(error))]
    sound = Finding(what, SOUND, f"{count(checked.tables, 'table file')}, {checked.size_bytes / MIB:,.1f} MiB")
    return [Finding(what, DAMAGED, damage) for damage in checked.damage] or [sound]


async def _compare(pd: Pd, key: bytes, absent: set[str]) -> tuple[Region, Finding]:
    """Regions are found by key, so that a split or merge leaves nothing out."""
    for attempt in range(ATTEMPTS_MAX):
        await asyncio.sleep(RETRY_S if attempt else 0)
        region = pd.region_of(key)
        what, why = f"region {region.id}", "it has no leader, or not all of its replicas have answered"
        if missing := absent & {f"store {peer.store_id}" for peer in region.peers}:
            return region, Finding(what, UNCHECKED, f"it has a replica on {min(missing)}")
        try:
            result = region.leader_store_id and await _ask(
                pd, pd.store(region.leader_store_id).address, CompareReplicas(region.id)
            )
        except FlareDBError as error:
            result, why = "", str(error)
        if result in _COMPARISONS and (result != "equal" or pd.region_of(key).version == region.version):
            return region, Finding(what, *_COMPARISONS[result])
    return region, Finding(what, UNCHECKED, why)


async def _ask(pd: Pd, address: str, command: Check) -> Any:
    async with StoreAdmin(address, pd.tls) as admin:
        return await admin.transfer(command)
