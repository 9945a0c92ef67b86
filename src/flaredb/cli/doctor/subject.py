"""The addresses and data directory of the process that a configuration file is for."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from flaredb.security.tls import TlsFiles
from flaredb.server.settings.addresses import shifted
from flaredb.server.settings.settings import PdSettings, StoreSettings, load_pd_settings, load_store_settings
from flaredb.server.settings.toml_file import read_toml

_OF_PD_ONLY = frozenset(
    {
        "name",
        "data-dir",
        "client-urls",
        "advertise-client-urls",
        "raw-client-urls",
        "txn-client-urls",
        "tso-save-interval",
        "replication",
        "schedule",
        "bootstrap",
    }
)


@dataclass(frozen=True, slots=True)
class Subject:
    """A process to examine. Addresses are host:port, by the name of their setting."""

    kind: Literal["store", "pd"]
    data_dir: str
    pd_addresses: tuple[str, ...]
    listens: dict[str, str] = field(default_factory=dict)
    advertised: dict[str, str] = field(default_factory=dict)
    engine_files_max: int = 0
    tls: TlsFiles = TlsFiles()  # noqa: RUF009 - immutable


def load_subject(path: Path) -> Subject:
    """Load a file: as PD's if it has settings that only PD has, otherwise as a store's. Errors: ConfigError."""
    if _OF_PD_ONLY & read_toml(path).keys():
        return _of_pd(load_pd_settings(path, {}))
    return _of_store(load_store_settings(path, {}))


def _of_store(settings: StoreSettings) -> Subject:
    server = settings.server
    listens = {
        "server.addr": server.addr,
        "server.status-addr": server.status_addr,
        "server.peer-addr": settings.peer_addr,
    }
    if settings.processes:
        from flaredb.local.store_processes import count_of

        listens |= {
            f"{name} (store-{number})": shifted(address, offset, name)
            for number, offset in enumerate(settings.port_offsets(count_of(settings))[1:], 2)
            for name, address in listens.items()
        }
    advertised = {
        "server.advertise-addr": server.advertise_addr or server.addr,
        "server.advertise-status-addr": server.advertise_status_addr or server.status_addr,
        "server.advertise-peer-addr": server.advertise_peer_addr or settings.peer_addr,
    }
    files = settings.rocksdb.max_open_files
    tls = settings.security.files
    return Subject("store", settings.storage.data_dir, settings.pd_addresses, listens, advertised, files, tls)


def _of_pd(settings: PdSettings) -> Subject:
    addresses = settings.advertise_addresses or (settings.address,)
    return Subject(
        "pd",
        settings.data_path,
        (settings.address,),
        {"client-urls": settings.address},
        {"advertise-client-urls": addresses[0]},
        tls=settings.security.files,
    )
