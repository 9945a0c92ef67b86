"""A shell in which the clusters of a document have TLS and rights, and its data commands a client's certificate."""

import re
import shlex
import sys
from pathlib import Path

import pytest

from flaredb.security import certificates
from tests.docs.shell import Shell

FLAREDB = """#!/bin/bash
case "$1 $2" in
  "pd --"* | "server "*) set -- "$@" --cacert {certs}/ca.crt --cert {certs}/node.crt --key {certs}/node.key;;
  "pd recover") export FLAREDB_CERT={certs}/node.crt FLAREDB_KEY={certs}/node.key;;
  "demo "*) set -- "$@" --tls --data-dir demo;;
  "kv "* | "shell "* | "table "*) export FLAREDB_CERT={certs}/client.app.crt FLAREDB_KEY={certs}/client.app.key;;
esac
exec {program} "$@"
"""
CURL = "curl --proto-default https --cacert $FLAREDB_CA --cert $FLAREDB_CERT --key $FLAREDB_KEY "
NEEDS_CLUSTER = re.compile(r"flaredb (kv|shell|status|ctl store)(?!.*--db (?!\$db))")


class ConfinedShell(Shell):
    """Rights are enabled before the first command that needs the stores. Other commands are an operator's."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch, *prefixes: str) -> None:
        certs, wrapper = directory / "demo" / "certs", directory / "bin" / "flaredb"
        for each in (certs, wrapper):
            each.parent.mkdir()
        certificates.create_ca(certs)
        certificates.create_node(certs, ["127.0.0.1"])
        for name in ("operator", "app", "stranger"):
            certificates.create_client(certs, name)
        for name, file in (("CA", "ca.crt"), ("CERT", "client.operator.crt"), ("KEY", "client.operator.key")):
            monkeypatch.setenv(f"FLAREDB_{name}", str(certs / file))
        wrapper.write_text(FLAREDB.format(certs=certs, program=Path(sys.executable).parent / "flaredb"))
        wrapper.chmod(0o755)
        super().__init__(directory)
        self._env["PATH"] = f"{wrapper.parent}:{self._env['PATH']}"
        self._bash.type(f"PATH={wrapper.parent}:$PATH\n")
        self._grant = "grant app --write" + "".join(f" --prefix {shlex.quote(each)}" for each in prefixes)
        self._is_confined = False

    def run(self, command: str) -> tuple[int, list[str]]:
        """As Shell.run. Whenever a document reads a key to show that all is well, a stranger must be refused."""
        if not self._is_confined and NEEDS_CLUSTER.match(command):
            self._is_confined = True
            for order in (self._grant, "enable"):
                super().run(f"until flaredb ctl rights {order}; do sleep 0.2; done")
        status, printed = super().run(command.replace("http://", "https://").replace("curl ", CURL))
        if command.startswith("flaredb kv get") and NEEDS_CLUSTER.match(command):
            files = "--cert demo/certs/client.stranger.crt --key demo/certs/client.stranger.key"
            assert "may not read" in " ".join(super().run(f"{command} {files}")[1]), command
        return status, [line.replace("https://", "http://") for line in printed]
