"""``flaredb pd recover``: makes PD anew when a majority of its members, or all, are lost."""

import json
import time
from pathlib import Path
from random import SystemRandom

import click

from flaredb.cli.terminal import echo


@click.command("recover", short_help="rebuild PD from what is left of it")
@click.option("--data-dir", required=True, metavar="DIR", help="a surviving member's directory, or an empty one")
@click.option("--force-new-cluster", is_flag=True, help="continue with only the stopped member in DIR")
@click.option("--from-backup", type=click.Path(path_type=Path, exists=True, dir_okay=False), metavar="FILE")
@click.option("--from-store", metavar="HOST:PORT", help="a running store's peer address; it knows the cluster's id")
@click.option("--cluster-id", type=click.IntRange(min=1), metavar="N", help='as in the stores\' logs: "cluster_id"')
@click.option("--max-replicas", type=click.IntRange(min=1), default=3, show_default=True, help="without a backup")
@click.option(
    "--cacert", "--ca", "ca", envvar="FLAREDB_CA", default="", metavar="FILE", help="the CA, for --from-store"
)
@click.option("--cert", envvar="FLAREDB_CERT", default="", metavar="FILE", help="a node's certificate")
@click.option("--key", envvar="FLAREDB_KEY", default="", metavar="FILE", help="its private key")
def recover(
    data_dir: str,
    force_new_cluster: bool,
    from_backup: Path | None,
    from_store: str | None,
    cluster_id: int | None,
    max_replicas: int,
    ca: str,
    cert: str,
    key: str,
) -> None:
    """Prepare a directory from which `flaredb pd --data-dir DIR` starts as the only member.

    If the directory of a member has survived, stop that member and use --force-new-cluster. Otherwise give an empty
    DIR and --from-backup; without a backup, use --from-store or --cluster-id. The stores then report their regions.
    Ids and timestamps skip far ahead, so that none is issued twice.
    """
    from flaredb.model.errors import ConfigError
    from flaredb.pd_member import recovery
    from flaredb.server.pd.node import open_engine

    ways = [force_new_cluster, from_backup is not None, from_store is not None, cluster_id is not None]
    if sum(ways) != 1:
        raise click.UsageError("give one of --force-new-cluster, --from-backup, --from-store and --cluster-id")
    if from_store is not None:
        cluster_id = _cluster_of(from_store, ca, cert, key)
    rows = None if from_backup is None else _read_backup(from_backup)
    engine = open_engine(data_dir)
    try:
        if force_new_cluster:
            others = ", ".join(recovery.keep_one_member(engine))
            echo(
                f"the member in {data_dir} is now the only member; never start these again on their old data: "
                f"{others or 'none'}"
            )
        else:
            if rows is None:
                assert cluster_id is not None
                rows = recovery.rows_of_cluster(cluster_id, time.time_ns() // 1_000_000, max_replicas)
            recovery.begin_from_rows(engine, rows, SystemRandom())
            echo(f"{data_dir} is ready")
    except ConfigError as error:
        raise ConfigError(f"data-dir: {error}") from error
    finally:
        engine.close()
    echo(
        f"now run: flaredb pd --data-dir {data_dir}, with the client URL that PD had; then start the other members "
        "with --join"
    )


def _cluster_of(peer_address: str, ca: str, cert: str, key: str) -> int:
    import asyncio

    from flaredb.security.tls import Tls, TlsFiles
    from flaredb.server.peers.identify import identify

    if tls := Tls(TlsFiles(ca, cert, key)):
        tls.check()
    found = asyncio.run(identify(peer_address, 5.0, tls))
    if found is None:
        raise click.UsageError(
            f"no store answers at {peer_address}: give its peer address (client port + 10), and with TLS a node's "
            "certificate (--cacert, --cert, --key), or give --cluster-id"
        )
    return int(found.cluster_id)


def _read_backup(path: Path) -> list[tuple[bytes, bytes]]:
    try:
        saved = json.loads(path.read_text(encoding="utf-8"))
        return [(bytes.fromhex(key), bytes.fromhex(value)) for key, value in saved["rows"]]
    except (ValueError, KeyError, TypeError) as error:
        raise click.UsageError(f"{path} is not a backup of PD: {error}") from error
