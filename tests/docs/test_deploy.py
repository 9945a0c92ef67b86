"""docs/deploy.md, as it stands: on four machines with a systemd and two cores each, and one where the reader types."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.docs import machines, writer
from tests.docs.blocks import blocks_of
from tests.docs.shell import Shell
from tests.docs.test_blocks import ON_MACHINES, run_block
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

ADDRESSES = ("10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4")
CHECKOUT = ("src", "deploy", "pyproject.toml", "README.md", "LICENSE")


@pytest.fixture
def packages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """What FlareDB needs, for machines that reach no package index."""
    directory = tmp_path / "packages"
    pip = [sys.executable, "-m", "pip", "download", "--quiet", "--only-binary=:all:"]
    wanted = ["--require-hashes", *(f"--requirement={ROOT}/requirements/{name}.txt" for name in ("run", "s3"))]
    subprocess.run([*pip, "--dest", str(directory), *wanted], check=True)
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(directory))
    return directory


@pytest.fixture
def hosts(tmp_path: Path, packages: Path) -> Iterator[machines.Machines]:
    cores = sorted(os.sched_getaffinity(0))
    two = f"CPUAffinity={cores[0]} {cores[1]}" if cores[1:] else "Environment=FLAREDB_PROCESSES=2"
    unit = "/etc/systemd/system/flaredb-store.service.d"
    running = machines.Machines(tmp_path / "machines", ADDRESSES)
    try:
        running.start()
        for address in ADDRESSES:
            running.run(address, f"printf '[global]\\nno-index = 1\\nfind-links = {packages}\\n' > /etc/pip.conf")
            running.run(address, f"mkdir {unit} && printf '[Service]\\n{two}\\n' > {unit}/cores.conf")
        install_libraries(running, ADDRESSES[1:], packages)
        yield running
    finally:
        running.close()


def install_libraries(hosts: machines.Machines, addresses: Sequence[str], packages: Path) -> None:
    """Installing them on each machine takes long, so only the first machine leaves that to install.sh."""
    first, *others = addresses
    hosts.run(first, f"python3.14 -m venv /opt/flaredb && /opt/flaredb/bin/pip install --no-deps {packages}/*.whl")
    ssh = hosts.programs / "ssh"
    for other in others:
        subprocess.run(f"{ssh} {first} tar -C /opt -c flaredb | {ssh} {other} tar -C /opt -x", shell=True, check=True)


def output(shell: Shell, command: str) -> str:
    status, lines = shell.run(command)
    assert status == 0, (command, lines)
    return "\n".join(lines)


def answer(shell: Shell, command: str) -> dict:
    """It is asked again while PD changes its leader."""
    ask = f"flaredb ctl {command} --output json > answer.json 2> answer.log"
    return json.loads(output(shell, f"until {ask}; do sleep 1; done; cat answer.json"))


def check_layout(shell: Shell, with_stores: str, with_pd: str) -> None:
    """The machines are given by the last digits of their addresses."""
    host_of = {item["store"]["id"]: item["store"]["address"][7] for item in answer(shell, "store")["stores"]}
    assert sorted(host_of.values()) == sorted(2 * with_stores)
    assert sorted(member["name"][7] for member in answer(shell, "member")["members"]) == list(with_pd)
    for region in answer(shell, "region")["regions"]:
        assert len({host_of[peer["store_id"]] for peer in region["peers"]}) >= 3, region


@contextlib.contextmanager
def writing(shell: Shell, hosts: machines.Machines) -> Iterator[subprocess.Popen[str]]:
    """A writer to several regions. At the end it checks its rows."""
    region, keys = answer(shell, "region key 1"), ",".join(map(str, range(1, writer.PARTS)))
    output(shell, f"flaredb ctl region split {region['id']} --keys {keys} --wait")
    files = "ca=$PWD/$FLAREDB_CA&cert=$PWD/$FLAREDB_CERT&key=$PWD/$FLAREDB_KEY"
    command = [
        *hosts.inside,
        sys.executable,
        "-P",
        writer.__file__,
        output(shell, f'echo "flaredb://$FLAREDB_URL/?{files}"'),
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
            assert "rows are all there" in process.communicate(timeout=HANG_S)[0]
        finally:
            process.kill()


LAYOUTS = {"kv put hello": ("123", "123"), "create-node 10.0.0.4": ("1234", "123"), "disable --now": ("124", "124")}
"""The arguments of ``check_layout`` after the block with these words."""

UPGRADE = "do ssh root@$host sh flaredb/install.sh $host || break; until"
"""Words of the block that installs all machines again. CI leaves it out, because another block does so with one."""


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.timeout(1800)
@pytest.mark.skipif(bool(machines.lacks()), reason=machines.lacks())
@pytest.mark.parametrize(
    "restarts_all", [False, pytest.param(True, marks=[pytest.mark.nightly, pytest.mark.timed])], ids=["short", "whole"]
)
def test_machines_come_and_go_beside_a_writer(hosts: machines.Machines, tmp_path: Path, restarts_all: bool) -> None:
    checkout = tmp_path / "checkout"
    checkout.mkdir()
    for name in CHECKOUT:
        copy = shutil.copytree if (ROOT / name).is_dir() else shutil.copy
        copy(ROOT / name, checkout / name)
    with contextlib.closing(Shell(checkout, hosts)) as shell, contextlib.ExitStack() as stack:
        layouts, process = dict(LAYOUTS), None
        for block in blocks_of(ROOT / "docs" / ON_MACHINES):
            if "prometheus" in block.text and shutil.which("prometheus") is None:
                pytest.skip("all was run but the part on monitoring: Prometheus is not installed")
            if block.kind == "console" and (restarts_all or UPGRADE not in block.text):
                run_block(shell, block)
            for words in [words for words in layouts if words in block.text]:
                check_layout(shell, *layouts.pop(words))
                process = process or stack.enter_context(writing(shell, hosts))
            if process:
                print(file=process.stdin, flush=True)
                assert process.stdout.readline() == "writing\n"
        assert not layouts
        query = "ssh root@10.0.0.1 promtool query instant http://localhost:9090 \"'sum(up) == 9 == count(up)'\""
        output(shell, f"until {query} | grep '=> 9 '; do sleep 1; done")

        if restarts_all:
            status, said = shell.run("ssh root@10.0.0.3 sh flaredb/install.sh 10.0.0.3")
            assert (status, said[-2].endswith("has failed")) == (1, True), "its stores and its member were removed"
            hosts.cut_power("10.0.0.3")
            for verb in ("stop", "start"):
                services = f"systemctl {verb} flaredb-pd flaredb-store"
                output(shell, f"for host in $hosts; do ssh root@$host {services} & done; wait")
        output(shell, "until flaredb status | grep 'Survives the failure of any 1 host'; do sleep 1; done")
        hosts.cut_power("10.0.0.1")
        output(shell, "flaredb kv put after 'a machine was lost' --timeout 120")
        assert "world" in output(shell, "flaredb kv get hello --timeout 120")
