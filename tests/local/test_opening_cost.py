"""What is loaded before a directory serves its first call. bench/calls/directory.py measures how long that takes."""

import json
import os
import ssl
import subprocess
import sys
from pathlib import Path

import pytest

from flaredb.local.certificates import LocalCertificates
from flaredb.security.certificates import facts_of_der
from flaredb.security.rights import Owner
from tests.patience import HANG_S

REPORT = """
import json, sys
def report():
    own = [module for name, module in list(sys.modules.items()) if name.startswith("flaredb")]
    kinds = [kind for module in own for kind in vars(module).values() if isinstance(kind, type)]
    eager = {kind for kind in kinds if getattr(vars(kind).get("__dataclass_params__"), "init", False)}
    return json.dumps({"modules": [*sys.modules], "dataclasses": len(eager)})
"""
PROGRAM = f"""{REPORT}
import flaredb
from flaredb.client.directory import launch
begin = launch.Launch.__init__
def noted(*given):
    print(report())
    begin(*given)
launch.Launch.__init__ = noted
with flaredb.open(sys.argv[1]) as db:
    db.put(b"k", b"v", timeout=300)
    print(report())
"""
SERVERS = f"""{REPORT}
import os
from flaredb.server import kept_code
kept_code.LIBRARIES_AFTER_S = 3_600
end, pid = os._exit, os.getpid()
def noted(status):
    if os.getpid() != pid:
        with open(os.environ["REPORTS"], "a") as file:
            print(report(), file=file)
    end(status)
os._exit = noted
"""


@pytest.mark.process
def test_opening_loads_no_slow_library(tmp_path):
    """If this fails, load the new code when it is first used, or weigh its cost by the benchmark."""
    (tmp_path / "sitecustomize.py").write_text(SERVERS)
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\nPYTHONPATH="{tmp_path}:$PYTHONPATH" exec "{sys.executable}" "$@"\n')
    python.chmod(0o700)
    environment = os.environ | {"FLAREDB_PYTHON": str(python), "REPORTS": str(tmp_path / "reports")}
    command = [sys.executable, "-c", PROGRAM, tmp_path / "db"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=HANG_S)
    assert done.returncode == 0, done.stderr
    launching, program = map(json.loads, done.stdout.splitlines())
    servers = json.loads((tmp_path / "reports").read_text().splitlines()[-1])
    for report, dataclasses_max, unwanted in (
        (launching, 0, {"asyncio", "ssl", "google.protobuf", "msgspec"}),
        (program, 25, {"cryptography", "aiohttp", "rocksdict"}),
        (servers, 35, {"cryptography", "aiohttp", "http.client", "flaredb.client.runtime.driver"}),
    ):
        assert unwanted & set(report["modules"]) == set()
        assert report["dataclasses"] <= dataclasses_max, "use flaredb.support.lazy_dataclasses"


def test_the_servers_know_whom_their_certificates_name_without_reading_them(tmp_path):
    certificates = LocalCertificates(tmp_path)
    certificates.renew()
    read = {}
    for files in (certificates.node, certificates.client):
        facts = facts_of_der(binary := ssl.PEM_cert_to_DER_cert(Path(files.cert).read_text()))
        read[binary] = Owner(facts.name, facts.alternative_names, facts.may_serve)
    assert certificates.owners() == read
