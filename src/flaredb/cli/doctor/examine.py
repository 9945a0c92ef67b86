"""Runs all checks of ``flaredb doctor``, in order."""

import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from flaredb.cli.doctor import judge_addresses as addresses
from flaredb.cli.doctor import judge_machine as machine
from flaredb.cli.doctor import observe
from flaredb.cli.doctor.findings import Finding, ok, problem, warning
from flaredb.cli.doctor.judge_addresses import Advertised, Dialled, Port
from flaredb.cli.doctor.judge_cores import judge_cores
from flaredb.cli.doctor.round_trips import judge_round_trips
from flaredb.cli.doctor.subject import Subject, load_subject
from flaredb.cli.grammar import DEFAULT_PD
from flaredb.engine.ballast import file_system_type
from flaredb.model.address import Address
from flaredb.model.backup_advice import failure_remedy, fork_found, fork_remedy
from flaredb.model.errors import DENIED, ConfigError, FlareDBError
from flaredb.model.holds import Cause
from flaredb.model.pd_errors import NO_LEADER
from flaredb.model.pythons import BINDING, NEWEST_PYTHON
from flaredb.security.tls import Tls
from flaredb.status.backups import backup_note, log_note
from flaredb.status.damage import damage_advice, damage_found
from flaredb.status.facts import ClusterFacts, Reach
from flaredb.status.gather import check_health
from flaredb.status.pd_answers import (
    Store,
)
from flaredb.status.pd_http import Pd, PdRefused, PdSilent, PdUnreachable
from flaredb.status.pd_members import RESTORE_MAJORITY, missing, restart_pd
from flaredb.status.space import MAKE_ROOM_FOR_PD, full_members
from flaredb.status.stalls import CHECK_SILENT
from flaredb.status.store_pages import ask_store, ask_stores, is_loopback, is_own_host
from flaredb.status.verdict import Level, Verdict, advice
from flaredb.status.words import count


def examine(config: Path | None, data_dir: Path | None, urls: str, is_directory: bool = False) -> Iterator[Finding]:
    """Yield findings as they are made. ``urls`` are PD's addresses; "" means those of the configuration or the default.

    ``is_directory``: it is a database directory, which always has one store. Errors: ConfigError for invalid ``urls``.
    """
    subject = None
    if config is not None:
        try:
            subject = load_subject(config)
            yield ok("config", f"{config} can be used: it is for a {'store' if subject.kind == 'store' else 'PD'}")
        except ConfigError as error:
            yield problem("config", str(error), "fix that, and run flaredb doctor again")
    where = urls or (",".join(subject.pd_addresses) if subject else DEFAULT_PD)
    pd = Pd(where)
    stores: list[Store] = []
    verdict, failure = None, None
    try:
        stores = pd.stores_if_any()
        facts, verdict = check_health(pd)
        yield _cluster(facts, verdict)
        if verdict.pd_sentence:
            absent = missing(facts.pd_members)
            yield warning("pd", verdict.pd_sentence, restart_pd(absent)) if absent else ok("pd", verdict.pd_sentence)
        if full := full_members(facts.pd_members):
            yield problem("disk", full, MAKE_ROOM_FOR_PD)
        for damage in facts.damage:
            yield (warning if damage.healed_ms else problem)("disk", damage_found(damage), damage_advice(damage))
        yield from _backups(facts)
    except (PdUnreachable, PdRefused) as error:
        failure = error
    yield from _versions(runs_servers=config is not None or data_dir is not None)
    yield from _machine(subject, data_dir)
    running = False
    if subject is not None:
        running = _runs(subject, pd.tls)
        yield from _ports(subject, running)
    if failure is None:
        yield ok("pd", f"PD answers at {where}")
    elif subject is not None and subject.kind == "pd" and not running:
        yield warning("pd", "PD does not run", f"start it: flaredb pd --config {config}")
    elif str(failure) == NO_LEADER:
        yield problem("pd", "PD has no leader", RESTORE_MAJORITY)
    elif DENIED in str(failure):
        yield problem("pd", str(failure), "use an operator's certificate: --cert FILE --key FILE")
    elif isinstance(failure, PdSilent):
        yield problem("pd", failure.what, "start PD there, or give its address with --pd or FLAREDB_URL")
    else:
        yield problem("pd", str(failure), "give its address with --pd or FLAREDB_URL")
    if subject is not None:
        yield from _advertised(subject, stores, pd, running)
    yield from _certificates(subject, stores, pd)
    if verdict is not None:
        yield from _clock(pd)
        silent = verdict.gone & {store.id for store in facts.stores if store.reach in (Reach.UNKNOWN, Reach.SILENT)}
        yield from _members(stores, pd, verdict.counts.without_majority > 0, silent)
        pages = ask_stores({at.id: at.status_address for at in stores if at.id not in verdict.gone}, "/metrics", pd.tls)
        yield from judge_round_trips({store_id: page.text for store_id, page in pages.items()}, facts)
        if not is_directory:
            yield from judge_cores(store for store in stores if store.id not in verdict.gone)


def _backups(facts: ClusterFacts) -> Iterator[Finding]:
    backups = facts.backups
    if backups.forked_place:
        yield problem("backup", fork_found(backups.forked_place), fork_remedy(backups.place))
    if backups.error:
        yield problem("backup", backup_note(backups), failure_remedy(backups.place))
    if backups.log_error:
        only_waits = any(hold.cause == Cause.LOCK and not hold.is_late for hold in facts.holds)
        judged = warning if only_waits else problem
        yield judged("backup", log_note(backups), "remove the cause within an hour, to avoid a gap")


def _certificates(subject: Subject | None, stores: list[Store], pd: Pd) -> Iterator[Finding]:
    if not pd.tls and (subject is None or not subject.tls):
        return
    from flaredb.cli.doctor.certificates import examine_files, examine_places

    if subject is not None and subject.tls:
        hosts = [_host(address) for address in subject.advertised.values()]
        yield from examine_files(subject.tls, list(dict.fromkeys(hosts)))
    if pd.tls:
        yield from examine_files(pd.tls.files, [])
        places = {f"PD {number}": address for number, address in enumerate(pd.addresses, 1)}
        for item in stores:
            places |= {f"store {item.id} ({kind})": address for kind, address in _addresses(item)}
        yield from examine_places(places, pd.tls)


def _cluster(facts: ClusterFacts, verdict: Verdict) -> Finding:
    """The verdict of ``flaredb status``."""
    if verdict.level == Level.HEALTHY:
        return ok("cluster", verdict.sentence)
    judged = problem if verdict.level == Level.UNAVAILABLE else warning
    return judged("cluster", verdict.sentence, advice(facts, verdict))


def _versions(runs_servers: bool) -> Iterator[Finding]:
    yield machine.judge_python(sys.version_info[:2], runs_servers=runs_servers)
    yield from machine.judge_platform(sys.platform)
    required, installed = observe.packages()
    if sys.version_info[:2] > NEWEST_PYTHON and BINDING not in installed:
        del required[BINDING]  # pip could not install it
    yield from machine.judge_packages(required, installed)


def _machine(subject: Subject | None, data_dir: Path | None) -> Iterator[Finding]:
    yield machine.judge_files(observe.open_files(), subject.engine_files_max if subject else _USUAL_ENGINE_FILES)
    path = data_dir or (Path(subject.data_dir) if subject else None)
    if path is None:
        return
    setting = "data-dir" if subject is not None and subject.kind == "pd" else "storage.data-dir"
    there = observe.existing_part(path)
    yield machine.judge_disk(str(path), *observe.disk_bytes(there))
    filesystem = file_system_type(there)
    yield from machine.judge_ballast(str(path), filesystem)
    try:
        yield machine.judge_sync(str(path), observe.sync_seconds(there), filesystem, setting)
    except OSError as error:
        yield machine.judge_unwritable(str(there), error, setting)


_USUAL_ENGINE_FILES = 512


def _runs(subject: Subject, tls: Tls) -> bool:
    """True if the process that this configuration is for runs already, according to its own status page."""
    if subject.kind == "pd":
        return ask_store(_dialable(subject.listens["client-urls"]), "/pd/api/v1/version", tls).answered
    page = ask_store(_dialable(subject.listens["server.status-addr"]), "/config", tls)
    try:
        own = (subject.data_dir, str(Path(subject.data_dir, "store-1")))
        return bool(page.answered and json.loads(page.text)["storage"]["data-dir"] in own)
    except ValueError, KeyError, TypeError:
        return False


def _ports(subject: Subject, running: bool) -> Iterator[Finding]:
    findings = []
    for setting, address in subject.listens.items():
        port = observe.try_port(address)
        findings.append(addresses.judge_port(setting, address, Port.OURS if running and port == Port.TAKEN else port))
    listens = [*subject.listens.values()]
    where = ", ".join(listens[:3]) + (f" and {len(listens) - 3} ports of further stores" if listens[3:] else "")
    yield from _bad_or_summary(
        findings, "ports", f"it is already running at {where}" if running else f"free to listen on: {where}"
    )


def _advertised(subject: Subject, stores: list[Store], pd: Pd, running: bool) -> Iterator[Finding]:
    hosts = {_host(item.address) for item in stores} | {*pd.hosts}
    others = {host for host in hosts if not Address(host, 0).is_wildcard and not is_own_host(host)}
    own = observe.own_address_towards(min(others)) if others else ""
    examined = [_examine_address(setting, address, running) for setting, address in subject.advertised.items()]
    findings = [addresses.judge_advertised(each, others, own, running) for each in examined]
    alone = all(each.is_loopback for each in examined)
    summary = "local to this machine, like all processes that use it" if alone else "can be reached"
    yield from _bad_or_summary(findings, "advertise", f"{', '.join(subject.advertised.values())}: {summary}")


def _examine_address(name: str, address: str, dial: bool) -> Advertised:
    host, is_wildcard = _host(address), Address.given(address).is_wildcard
    dialled = observe.dial(address) if dial and not is_wildcard else Dialled.NOT_TRIED
    return Advertised(name, address, dialled, is_loopback(host), is_own_host(host))


def _clock(pd: Pd) -> Iterator[Finding]:
    from flaredb.cli.doctor.pd_clock import clock_samples
    from flaredb.rpc.errors import RpcError

    try:
        yield machine.judge_clock(clock_samples(pd.addresses, pd.tls), pd.cluster_time_s() - time.time())
    except FlareDBError, TimeoutError, RpcError:
        yield machine.judge_clock(())


def _members(stores: list[Store], pd: Pd, majority_lost: bool, silent: frozenset[int]) -> Iterator[Finding]:
    afar = not any(is_own_host(host) for host in pd.hosts)
    hosts = {_host(item.address) for item in stores}
    spread = len(hosts) > 1 and not all(map(is_loopback, hosts))
    findings = []
    for item in stores:
        examined = [_examine_address(name, address, True) for name, address in _addresses(item)]
        findings += addresses.judge_store(item.id, examined, afar, spread, majority_lost)
        if item.id in silent and all(each.dialled == Dialled.CONNECTED for each in examined):
            findings.append(problem("reach", f"store {item.id} accepts connections but does not respond", CHECK_SILENT))
        findings += _store_disk(item)
    yield from _bad_or_summary(
        findings, "reach", f"{count(len(stores), 'store')} can be reached at all their addresses"
    )
    versions = {item.id: item.version for item in stores}
    try:
        yield machine.judge_cluster_versions(pd.version(), versions)
    except PdRefused:
        return


def _addresses(store: Store) -> list[tuple[str, str]]:
    kinds = {"clients": store.address, "other stores": store.peer_address, "status": store.status_address}
    return [(kind, address) for kind, address in kinds.items() if address]


def _store_disk(store: Store) -> list[Finding]:
    if not store.capacity_bytes:
        return []
    found = machine.judge_disk(f"store {store.id}", store.available_bytes, store.capacity_bytes)
    return [found] if found.severity else []


def _bad_or_summary(findings: list[Finding], check: str, summary: str) -> Iterator[Finding]:
    """Yield the findings that need attention, or else one line with ``summary``."""
    bad = [finding for finding in findings if finding.severity]
    if findings and not bad:
        yield ok(check, summary)
    yield from bad


def _host(address: str) -> str:
    return Address.given(address).host


def _dialable(address: str) -> str:
    """The address to connect to for a server bound to ``address``; a wildcard becomes a loopback address."""
    bound = Address.given(address)
    return str(Address("127.0.0.1", bound.port)) if bound.is_wildcard else address
