"""New certificates for the servers of a directory, made by another process while the servers load.

With the same certificates, a client could take a copy of its database that has got its former port for its own.
See docs/design/deploy.md#directories.
"""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from flaredb.client.directory import layout


@contextlib.contextmanager
def renewing_certificates() -> Iterator[None]:
    """The certificates are new after the block.

    Pre: this process has the servers' lock, which the child shares, and its other threads only wait.
    Errors: ConfigError, OSError.
    """
    try:
        child = os.fork()
    except OSError:
        child = None
    if child == 0:
        status = 1
        try:
            _renew()
            status = 0
        finally:
            os._exit(status)
    yield
    if child is None or os.waitpid(child, 0)[1] != 0:
        _renew()  # here, an error can be reported


def _renew() -> None:
    from flaredb.local.certificates import LocalCertificates

    LocalCertificates(Path(layout.CERTS)).renew()
