"""Wherever install.sh fails, the former release can start."""

import fcntl
import itertools
import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from bench.harness.official_client import python_3_11

from flaredb.local.store_directories import check
from flaredb.server.settings.toml_file import read_toml
from tests.deploy.machine import PYTHON, Machine
from tests.marks import nightly_after
from tests.releases.commits import LAST, RELEASES
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs GNU's commands")

FAULTS = ("exit 1", "kill -TERM $script", "kill -KILL $script; exit 1")


def before_an_upgrade(root: Path, number: str = "1") -> Machine:
    """It runs release 1. Its kit has release 2, with other certificates and units."""
    machine = Machine(root)
    machine.sees_members("123")
    assert not machine.install(number, PROCESSES="2")
    (machine.kit / "flaredb-1.whl").unlink()
    for name in ("flaredb-2.whl", "ca.crt", "node.crt", "node.key", "flaredb-pd.service", "flaredb-store.service"):
        (machine.kit / name).write_text("2")
    for file in machine.etc.iterdir():
        os.utime(file, (1, 1))
    return machine


def release(machine: Machine) -> str:
    return (machine.opt / "lib/release").read_text()


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("fault", "stride"),
    [
        ("exit 1", 4),
        *(pytest.param(fault, 1, marks=pytest.mark.nightly) for fault in FAULTS),
    ],
)
def test_a_fault_at_any_command(tmp_path: Path, fault: str, stride: int) -> None:
    machine, calls = before_an_upgrade(tmp_path / "machine"), tmp_path / "calls"
    counted = f'echo >>{calls}; script=$(cat {tmp_path}/pid); test "$(wc -l <{calls})" != "$FAULT_AT" || {{ {fault}; }}'
    machine.has(**{name: f'{counted}\nexec {shutil.which(name)} "$@"' for name in ("cp", "install", "mkdir", "sed")})
    machine.has(systemctl=counted, sync=counted, sleep=counted)
    machine.has(machine.opt / "bin", python=f"{counted}\n{PYTHON}")
    script = machine.kit / "install.sh"
    script.write_text(f"echo $$ >{tmp_path}/pid\n{script.read_text()}")
    former = machine.files()
    shutil.copytree(machine.root, tmp_path / "former")
    assert not machine.install("1", ZONE="a", PROCESSES="3")
    new, count, failures = machine.files(), len(calls.read_text()), 0

    for step in range(1, count + 1, stride):
        shutil.rmtree(machine.root)
        shutil.copytree(tmp_path / "former", machine.root)
        calls.unlink()
        status = machine.run("1", ZONE="a", PROCESSES="3", FAULT_AT=str(step)).returncode
        failures += status != 0
        if status < 0:
            left = {name: file for name, file in machine.files().items() if ".flaredb-install" not in name}
            assert left in (former, new), step
            assert not machine.install("1", ZONE="a", PROCESSES="3")
        assert machine.files() == (former if status > 0 else new), step
    assert failures > 20 / stride


def fails_with_release_2(machine: Machine, on_start: str = ":") -> Path:
    """Returns the file that lists each release that was started."""
    starts, installed = machine.root / "starts", machine.opt / "lib/release"
    cases = f"restart) cat {installed} >>{starts}; {on_start} ;; is-active) grep -q 1 {installed} ;;"
    machine.has(systemctl=f"case $1 in {cases} esac")
    return starts


def test_the_former_release_runs_again_if_the_new_one_fails(tmp_path: Path) -> None:
    machine = before_an_upgrade(tmp_path)
    former, starts = machine.files(), fails_with_release_2(machine)
    assert machine.install("1", ZONE="a").splitlines() == [
        "install.sh: flaredb-pd has failed",
        "install.sh: the former installation is back in place",
    ]
    assert (machine.files(), starts.read_text()) == (former, "21")


@pytest.mark.thorough
def test_what_the_cluster_may_know_already_is_kept(tmp_path: Path) -> None:
    machine, data = before_an_upgrade(tmp_path, "4"), tmp_path / "var/lib/flaredb/store"
    fails_with_release_2(machine, f"mkdir -p {data}/store-3/CURRENT")
    assert "back in place" in machine.install("4", PROCESSES="4", PD="yes")
    assert (release(machine), machine.role()) == ("1", {"join"})
    check(data, read_toml(machine.etc / "store.toml")["processes"])


@pytest.mark.thorough
@pytest.mark.parametrize(("serving", "left"), [("1", "1"), ("none", "2")])
def test_a_machine_that_only_waits_goes_back_if_it_served_before(tmp_path: Path, serving: str, left: str) -> None:
    machine = before_an_upgrade(tmp_path, "4")
    machine.has(machine.opt / "bin", flaredb=f"grep -q {serving} {machine.opt}/lib/release")
    machine.has(seq="echo 1")
    assert "still waits" in machine.install("4")
    assert release(machine) == left


@pytest.mark.thorough
def test_files_that_do_not_change_may_be_links(tmp_path: Path) -> None:
    machine = before_an_upgrade(tmp_path)
    (machine.etc / "store.toml").rename(machine.etc / "mine.toml")
    (machine.etc / "store.toml").symlink_to("mine.toml")
    assert not machine.install("1")
    fails_with_release_2(machine)
    assert "back in place" in machine.install("1", ZONE="a")
    assert (machine.etc / "store.toml").readlink() == Path("mine.toml")


@pytest.mark.thorough
def test_two_runs_do_not_overlap(tmp_path: Path) -> None:
    machine = before_an_upgrade(tmp_path)
    held = os.open(machine.opt, os.O_RDONLY)
    try:
        fcntl.flock(held, fcntl.LOCK_EX)
        assert "another install.sh is running" in machine.install("1")
    finally:
        os.close(held)


def write_wheel(directory: Path, version: str, needs: str = "") -> None:
    """A package whose command prints its version."""
    info = f"flaredb-{version}.dist-info"
    files = {
        "flaredb.py": f"def main(): print('{version}')",
        "rocksdict.py": "",
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: flaredb\nVersion: {version}\nProvides-Extra: s3\n{needs}",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/entry_points.txt": "[console_scripts]\nflaredb = flaredb:main\n",
    }
    files[f"{info}/RECORD"] = "".join(f"{name},,\n" for name in [*files, f"{info}/RECORD"])
    with zipfile.ZipFile(directory / f"flaredb-{version}-py3-none-any.whl", "w") as wheel:
        for name, text in files.items():
            wheel.writestr(name, text)


@pytest.mark.thorough
@pytest.mark.skipif(not python_3_11(), reason="the last release is installed with python3.11")
@pytest.mark.parametrize("first", nightly_after(1, ["last", "today"]))
def test_upgrades_and_going_back_with_the_real_pip(tmp_path: Path, first: str) -> None:
    machine = Machine(tmp_path)
    last = subprocess.check_output(["git", "show", f"{RELEASES[LAST]}:deploy/systemd/install.sh"], cwd=ROOT, text=True)
    scripts = {"last": last, "today": (ROOT / "deploy/systemd/install.sh").read_text()}
    shutil.rmtree(machine.opt)
    machine.has(**{"python3": f'exec {python_3_11()} "$@"', "python3.14": f'exec {sys.executable} "$@"'})

    def install(script: str, version: str, needs: str = "") -> tuple[bool, str]:
        machine.gets_script(scripts[script])
        write_wheel(machine.kit, version, needs)
        status = machine.run("1", PIP_NO_INDEX="1", PIP_CONFIG_FILE=os.devnull).returncode
        return status == 0, subprocess.check_output([machine.opt / "bin/flaredb"], text=True).strip()

    machine.etc.mkdir()
    for name in ("pd.toml", "store.toml"):
        shutil.copy(machine.kit / name, machine.etc)
    assert install(first, "1") == (True, "1")
    assert install("today", "2", "Requires-Dist: absent\n") == (False, "1")
    assert install("today", "2") == (True, "2")
    assert [path.name for path in (machine.opt / "lib").iterdir()] == ["python3.14"]
    machine.has(systemctl='test "$1" != is-active')
    assert install("today", "3") == (False, "2")
    machine.has(systemctl="")
    assert install("today", "1") == (True, "1")
    assert install("last", "0") == (True, "0")
    programs = itertools.chain((machine.opt / "bin").iterdir(), [machine.opt / "pyvenv.cfg"])
    assert not [file for file in programs if not file.is_symlink() and ".flaredb-install" in file.read_text()]
