"""``flaredb cert``: makes and lists certificates for TLS."""

from pathlib import Path

import click

from flaredb.cli.grammar import PrintingCommand, Session, pass_session
from flaredb.cli.lazy import HintingGroup

_DAYS = click.IntRange(1, 36_500)
_certs_dir = click.option(
    "--certs-dir",
    type=click.Path(path_type=Path),
    default=Path("certs"),
    metavar="DIR",
    help="the CA's directory  [default: certs]",
)
_out = click.option(
    "--out",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="write the certificate there, with a copy of ca.crt  [default: the CA's directory]",
)
_days = click.option("--days", type=_DAYS, metavar="N", help="how long it is valid")
_overwrite = click.option("--overwrite", is_flag=True, help="replace existing files")


@click.group("cert", cls=HintingGroup, context_settings={"help_option_names": ["-h", "--help"]})
def cert() -> None:
    """Make certificates for TLS: first the CA, then one for each machine of the cluster and for each client.

    Copy to a machine only what it needs: ca.crt and its own .crt and .key. Whoever has ca.key can make certificates
    that the cluster accepts, so keep it elsewhere. Running processes read changed files by themselves.
    """


@cert.command("create-ca", short_help="make a certificate authority")
@_certs_dir
@_days
@_overwrite
def create_ca(certs_dir: Path, days: int | None, overwrite: bool) -> None:
    """Make ca.crt and ca.key. With --overwrite, certificates of the former CA stay valid too."""
    from flaredb.cli.terminal import echo
    from flaredb.security import certificates

    certificates.create_ca(certs_dir, days or certificates.CA_DAYS, overwrite=overwrite)
    echo(f"{certs_dir / certificates.CA_CERT} and {certs_dir / certificates.CA_KEY} were created; keep the key secret")


@cert.command("create-node", short_help="make the certificate of a store or PD")
@click.argument("hosts", nargs=-1, required=True, metavar="HOST...")
@_certs_dir
@_out
@click.option("--name", default="", metavar="NAME", help="common name, for lists of names  [default: the first HOST]")
@_days
@_overwrite
def create_node(
    hosts: tuple[str, ...], certs_dir: Path, out: Path | None, name: str, days: int | None, overwrite: bool
) -> None:
    """Make node.crt and node.key for the processes of one machine.

    Name every HOST, a name or an IP address, by which others connect to it.
    """
    from flaredb.cli.terminal import echo
    from flaredb.security import certificates

    directory = out or certs_dir
    certificates.create_node(
        directory,
        hosts,
        name=name,
        days=days or certificates.NODE_DAYS,
        ca_directory=certs_dir,
        overwrite=overwrite,
    )
    echo(f"{directory / 'node.crt'} and {directory / 'node.key'} were created for {', '.join(hosts)}")


@cert.command("create-client", short_help="make the certificate of a client")
@click.argument("name")
@_certs_dir
@_out
@_days
@_overwrite
def create_client(name: str, certs_dir: Path, out: Path | None, days: int | None, overwrite: bool) -> None:
    """Make client.NAME.crt and client.NAME.key. The client NAME "operator" may also give orders to PD."""
    from flaredb.cli.terminal import echo
    from flaredb.security import certificates

    directory = out or certs_dir
    certificates.create_client(
        directory, name, days=days or certificates.CLIENT_DAYS, ca_directory=certs_dir, overwrite=overwrite
    )
    echo(f"{directory / f'client.{name}.crt'} and {directory / f'client.{name}.key'} were created")


@cert.command("list", cls=PrintingCommand, short_help="what the certificates in a directory say")
@_certs_dir
@pass_session
def show(session: Session, certs_dir: Path) -> None:
    """List the certificates in a directory: for whom they are, and until when."""
    from flaredb.cli.output import Column, Table
    from flaredb.model.errors import ConfigError
    from flaredb.security.certificates import read_facts

    headings = ("file", "use", "name", "hosts", "valid until")
    table = Table([Column(heading, may_wrap=heading == "hosts") for heading in headings])
    raw = []
    for path in sorted(certs_dir.glob("*.crt")):
        for facts in read_facts(path):
            use = "CA" if facts.is_ca else "node" if facts.may_serve else "client"
            until = facts.valid_until.date().isoformat()
            table.rows.append([path.name, use, facts.name, ", ".join(facts.alternative_names), until])
            raw.append(
                {
                    "file": str(path),
                    "use": use,
                    "name": facts.name,
                    "hosts": list(facts.alternative_names),
                    "valid_from": facts.valid_from.isoformat(),
                    "valid_until": facts.valid_until.isoformat(),
                }
            )
    if not raw:
        raise ConfigError(
            f"{certs_dir} has no certificates: create a CA with flaredb cert create-ca, or give --certs-dir"
        )
    session.show(raw, table)
