"""Backups carry the rights, and a restore opens its rows to nobody who was kept out.

testdata/rights is what ``python -m tests.backup.test_rights DIR`` wrote when backups gained rights. Never rewrite it.
"""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import flaredb
from flaredb.backup.manifest import backup_ids, find_backup, read_manifest
from flaredb.backup.restore import CannotRestore
from flaredb.backup.rights import rights_for, rights_to_apply
from flaredb.backup.segments import write_rights
from flaredb.backup.storage import DirectoryStorage
from flaredb.backup.windows import find_windows
from flaredb.local.waiting import wait_until
from flaredb.model.grants import Grant, Rights
from flaredb.testing import Cluster
from tests.backup.logs import add_base, ts
from tests.cli.rig import run
from tests.integration.test_backup import damage
from tests.patience import HANG_S
from tests.releases.commits import LAST, environment_of

process = pytest.mark.process
FIXTURE = Path(__file__).parent / "testdata" / "rights"
ROWS = {b"payroll/ada": b"5000", b"shop/1": b"tea"}
SHOP = Rights(True, {"shop": Grant({b"shop/": True})})
SHOWN = ["shop", "b'shop/'", "read, write", "yes"]


def command(location, *words, code=0):
    ran = run(*map(str, words), "--db", str(location))
    assert ran.code == code, ran
    return ran.out + ran.err


def shown(location):
    return [line.split("\t") for line in command(location, "ctl", "rights", "show", "-o", "tsv").splitlines()[1:]]


def record(place):
    """The base has the grants of shop and audit. Only the log knows that audit has lost its own."""
    storage = DirectoryStorage(Path(place))
    with Cluster(1, tls=True) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        db.put_many(ROWS)
        for words in (
            "rights grant shop --prefix shop/ --write",
            "rights grant audit --prefix payroll/ --gc",
            "rights enable",
            "config set backup-window 1d",
            f"config set backup-place {place}",
        ):
            command(cluster.url, "ctl", *words.split())
        assert wait_until(lambda: find_windows(storage), 2 * HANG_S)
        command(cluster.url, "ctl", "rights", "revoke", "audit")
        assert wait_until(lambda: rights_for(storage, find_backup(storage, ""), None) == SHOP, HANG_S)


@pytest.fixture
def place(tmp_path):
    return shutil.copytree(FIXTURE, tmp_path / "place")


@process
@pytest.mark.thorough
def test_the_continuous_backup_follows_the_rights(tmp_path):
    record(tmp_path / "place")
    with Cluster(1, tls=True) as cluster:
        assert "rights" in command(cluster.url, "backup", "restore", tmp_path / "place", "--as-of", "latest")
        assert shown(cluster.url) == [SHOWN]


@process
def test_rights_pass_through_a_directory_and_its_own_are_left_alone(place, tmp_path):
    new, second = tmp_path / "new", tmp_path / "second"
    with flaredb.open(new, timeout=HANG_S) as db:
        db.put(b"other", b"in use")
        assert "--without-rights" in command(new, "backup", "restore", place, "--prefix", "shop/", code=1)
        assert (list(db), shown(new)) == ([b"other"], [])
        db.delete(b"other")
        told = json.loads(command(new, "backup", "restore", place, "--prefix", "shop/", "-o", "json"))
        assert (shown(new), "rights" in told["not_restored"]) == ([SHOWN], False)
        command(new, "backup", "restore", place, "--prefix", "payroll/")
        assert dict(db.scan()) == ROWS
        command(new, "backup", "create", second)
        command(new, "ctl", "rights", "disable")
        command(new, "backup", "restore", second, "--replace")
        assert shown(new)[0][-1] == "no"
        command(new, "backup", "create", second)
    enforced, open_to_all = (
        read_manifest(DirectoryStorage(second), each) for each in backup_ids(DirectoryStorage(second))
    )
    assert (enforced.rights, open_to_all.rights) == (SHOP, Rights(False, SHOP.grants))


@process
@pytest.mark.thorough
def test_a_directory_saves_its_last_change_of_rights_when_it_closes(tmp_path):
    shop, storage = tmp_path / "shop", DirectoryStorage(tmp_path / "place")
    with flaredb.open(shop, timeout=HANG_S) as db:
        db.put_many(ROWS)
        command(shop, "ctl", "config", "set", "backup-window", "1d")
        command(shop, "ctl", "config", "set", "backup-place", tmp_path / "place")
        assert wait_until(lambda: find_windows(storage), 2 * HANG_S)
        command(shop, "ctl", "rights", "enable")
    assert wait_until(lambda: rights_for(storage, find_backup(storage, ""), None).is_on, HANG_S)


@process
@pytest.mark.thorough
def test_the_last_release_uses_a_location_with_rights_and_leaves_them_there(place, tmp_path):
    def former(*words):
        environment = os.environ | environment_of(LAST, tmp_path)
        subprocess.run([sys.executable, "-m", "flaredb", *map(str, words)], env=environment, timeout=HANG_S, check=True)

    former("backup", "verify", place)
    former("backup", "restore", place, "--as-of", "latest", "--db", tmp_path / "former-db")
    former("backup", "create", place, "--keep", 1, "--db", tmp_path / "former-db")
    assert rights_for(DirectoryStorage(place), find_backup(DirectoryStorage(FIXTURE), ""), None) == SHOP


@process
def test_a_cluster_without_tls_gets_the_rows_only_on_request(place):
    with Cluster(1) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        assert "TLS" in command(cluster.url, "backup", "restore", place, code=1)
        assert (list(db), shown(cluster.url)) == ([], [])
        assert "restore" not in command(cluster.url, "status")
        command(cluster.url, "backup", "restore", place, "--without-rights")
        assert dict(db.scan()) == ROWS


@process
def test_damaged_rights_are_found(place):
    assert run("backup", "verify", str(place)).code == 0
    file = max(place.glob("log/rights/*"))
    damage(file)
    for words in (["verify"], ["restore", "--db", str(place / "unused")]):
        ran = run("backup", *words, str(place))
        assert (ran.code, file.name in ran.err) == (65, True)


def test_an_earlier_moment_gets_what_was_allowed_both_then_and_last(tmp_path):
    def reading(*names):
        return Rights(True, dict.fromkeys(names, Grant({b"": False})))

    storage = DirectoryStorage(tmp_path)
    unknown = add_base(storage, ts(1))
    assert rights_for(storage, unknown, ts(1)) == Rights()
    base = add_base(storage, ts(2), rights=reading("stays", "revoked"))
    add_base(storage, ts(9), "8-1", rights=Rights())
    for second, rights in ((3, reading("stays", "revoked", "early")), (5, reading("stays", "early", "late"))):
        write_rights(storage, (7, 0), ts(second), rights)
    assert rights_for(storage, base, ts(1)) == rights_for(storage, base, ts(2)) == reading("stays")
    assert rights_for(storage, base, ts(4)) == reading("stays", "early")
    assert rights_for(storage, base, None) == rights_for(storage, unknown, ts(1)) == reading("stays", "early", "late")
    write_rights(storage, (7, 0), ts(6), Rights())
    assert (rights_for(storage, base, None), rights_for(storage, base, ts(2))) == (Rights(), base.rights)


@pytest.mark.parametrize(
    ("own", "keys", "outcome"),
    [
        (Rights(), (b"", b""), SHOP),
        (Rights(False, SHOP.grants), (b"", b""), SHOP),
        (Rights(False, {"shop": Grant({b"": True})}), (b"", b""), "grants of its own"),
        (Rights(True), (b"", b""), None),
        (Rights(True, {"shop": Grant({b"shop/a": False})}), (b"", b""), None),
        (Rights(True, {"shop": Grant({b"": False})}), (b"", b""), '"shop" may read'),
        (Rights(True, {"shop": Grant({b"": True})}), (b"shop/", b"shop0"), None),
        (Rights(True, {"new": Grant({b"shop/a": False})}), (b"shop/", b"shop0"), '"new" may read'),
        (Rights(True, {"new": Grant({b"other/": True})}), (b"shop/", b"shop0"), None),
    ],
)
def test_the_rights_of_another_cluster_are_never_widened_or_replaced(own, keys, outcome):
    if isinstance(outcome, str):
        with pytest.raises(CannotRestore, match=outcome):
            rights_to_apply(SHOP, own, keys, has_other_data=False)
    else:
        assert rights_to_apply(SHOP, own, keys, has_other_data=False) == outcome


if __name__ == "__main__":
    record(sys.argv[1])
