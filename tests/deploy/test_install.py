"""What install.sh decides, below a temporary directory and with stand-ins for the commands that it runs.

tests/docs/test_deploy.py runs it on machines.
"""

import os
import sys
from datetime import timedelta
from pathlib import Path

import pytest

from flaredb.security import certificates
from flaredb.server.settings.toml_file import read_toml
from tests.deploy.machine import Machine

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs GNU's commands")


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("members", "arguments", "pd", "role"),
    [
        ("", "1", "", "initial-cluster"),
        ("12", "3", "", "initial-cluster"),
        ("12", "3", "yes", "initial-cluster join"),
        ("123", "4", "", ""),
        ("123", "4123", "", ""),
        ("124", "3", "", ""),
        ("23", "4", "", ""),
        ("23", "12", "", "join"),
        ("123", "4", "yes", "join"),
    ],
)
def test_pd_gets_no_member_by_accident(machine, members, arguments, pd, role) -> None:
    machine.sees_members(members)
    assert not machine.install(arguments, PD=pd, ZONE="a")
    assert machine.role() == set(role.split())
    assert not machine.install(arguments[0])
    assert machine.role() == set(role.split())


def test_it_fails_if_the_machine_cannot_serve(machine) -> None:
    assert "no cluster responds" in machine.install("4")
    machine.sees_members("123")
    for systemctl in ('test "$1" != is-active', "echo 1"):
        machine.has(systemctl=systemctl)
        assert "flaredb-pd has failed" in machine.install("1")


@pytest.mark.thorough
def test_an_installation_keeps_its_number_of_stores(machine, tmp_path) -> None:
    def installed(**variables: str) -> object:
        return machine.install("1", **variables) or read_toml(machine.etc / "store.toml").get("processes")

    machine.sees_members("123")
    assert installed() == "auto"
    (machine.etc / "store.toml").write_text("[storage]\n")
    assert [installed(), installed(PROCESSES="3"), installed(), installed(PROCESSES="auto")] == [None, 3, 3, "auto"]
    (tmp_path / "var/lib/flaredb/store/store-3/CURRENT").mkdir(parents=True)
    assert "leaves out" in installed(PROCESSES="2")
    assert "must be auto" in installed(PROCESSES="all")


@pytest.mark.thorough
def test_the_newer_certificate_wins_whenever_its_file_was_written(machine, tmp_path, monkeypatch) -> None:
    def issue(directory: Path, days_ago: int) -> list[bytes]:
        monkeypatch.setattr(certificates, "BACKDATED", timedelta(days=days_ago))
        certificates.create_node(directory, ["10.0.0.1"], ca_directory=tmp_path / "ca", overwrite=True)
        return pair(directory)

    def pair(directory: Path) -> list[bytes]:
        return [(directory / name).read_bytes() for name in ("node.crt", "node.key")]

    machine.sees_members("123")
    certificates.create_ca(tmp_path / "ca")
    renewed = issue(machine.etc, 2)
    issue(machine.kit, 3)
    assert (machine.install("1"), pair(machine.etc)) == ("", renewed)
    renewed = issue(machine.kit, 1)
    assert (machine.install("1"), pair(machine.etc)) == ("", renewed)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("installed", "given", "signer", "trusted"),
    [("b", "a", "b", "b"), ("b", "a", "a", "a"), ("b", "ba", "b", "ba"), ("ba", "b", "b", "b"), ("ba", "a", "a", "ba")],
)
def test_authorities_are_added_replaced_and_retired(machine, tmp_path, monkeypatch, installed, given, signer, trusted):
    def bundle(names: str) -> bytes:
        return b"".join((tmp_path / name / "ca.crt").read_bytes() for name in names)

    for name, days_ago in (("a", 2), ("b", 1)):
        monkeypatch.setattr(certificates, "BACKDATED", timedelta(days=days_ago))
        certificates.create_ca(tmp_path / name)
    certificates.create_node(machine.kit, ["10.0.0.1"], ca_directory=tmp_path / signer, overwrite=True)
    machine.etc.mkdir()
    (machine.etc / "ca.crt").write_bytes(bundle(installed))
    os.utime(machine.etc / "ca.crt", (1, 1))
    (machine.kit / "ca.crt").write_bytes(bundle(given))
    machine.sees_members("123")
    assert (machine.install("1"), (machine.etc / "ca.crt").read_bytes()) == ("", bundle(trusted))
