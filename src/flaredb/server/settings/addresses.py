"""Parses and checks addresses in settings. Errors name the setting."""

from flaredb.model.address import Address
from flaredb.model.errors import ConfigError


def read_address(text: str, setting: str) -> Address:
    """Parse host:port. Errors: ConfigError that names ``setting`` and explains the format."""
    try:
        return Address.parse(text)
    except ValueError as error:
        raise ConfigError(f'{setting} = "{text}": {error}') from error


def from_url(text: str, setting: str, has_tls: bool) -> str:
    """Return host:port of a URL or a plain address. With TLS, http:// means https:// too.

    Errors: ConfigError for https without certificates, and for an invalid address.
    """
    address = text.strip().removesuffix("/")
    if address.startswith("https://") and not has_tls:
        raise ConfigError(
            f'{setting} = "{text}": https needs the certificates of [security]; see docs/reference/security.md'
        )
    return str(read_address(address.removeprefix("http://").removeprefix("https://"), setting))


def shifted(address: str, by: int, setting: str) -> str:
    """Return the address with its port increased by ``by``. Port 0 (any free one) stays 0."""
    host, port = read_address(address, setting)
    if port and port + by > 65535:
        raise ConfigError(f"{setting}: port {address} plus {by} is out of range; set the address explicitly")
    return str(Address(host, port + by if port else 0))


def check_listener(setting: str, bound: str, advertised: str) -> None:
    """Check that other machines can connect to a listener.

    Errors: ConfigError if the address to advertise, or without one the bound address, is a wildcard.
    """
    address = read_address(bound, setting)
    if advertised:
        name = advertise_key(setting)
        advertised_address = read_address(advertised, name)
        if advertised_address.is_wildcard:
            raise ConfigError(
                f'{name} = "{advertised}": other processes cannot connect to a wildcard address; '
                "write the name or IP address by which other machines reach this one"
            )
        if advertised_address.port == 0:
            raise ConfigError(f'{name} = "{advertised}": other processes cannot connect to port 0; write the real one')
    elif address.is_wildcard:
        name = advertise_key(setting)
        raise ConfigError(
            f'{setting} = "{bound}" is a wildcard address, which others cannot connect to: set {name} too, '
            "to the name or IP address by which other machines reach this one"
        )


def advertise_key(setting: str) -> str:
    """Return the name of the setting for the advertised address of a listener."""
    section, dot, name = setting.rpartition(".")
    return f"{section}{dot}advertise-{name}"


def check_ports_differ(listeners: dict[str, str]) -> None:
    """Raise ConfigError if two listeners of a process use the same port. ``listeners`` is addresses by setting."""
    seen: dict[int, str] = {}
    for setting, text in listeners.items():
        port = read_address(text, setting).port
        if port and port in seen:
            raise ConfigError(f"{setting} and {seen[port]} both use port {port}: give them different ports")
        seen[port] = setting
