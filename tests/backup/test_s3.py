"""Backups in a bucket of SeaweedFS, an S3-compatible server, on this machine."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator

import boto3
import pytest
from botocore.exceptions import BotoCoreError, ClientError

from flaredb.backup.log_upkeep import LogUpkeep, Pace
from flaredb.backup.manifest import find_backup
from flaredb.backup.segments import list_segments
from flaredb.backup.storage import Storage, StorageError, open_storage
from flaredb.backup.upkeep import keep_newest, verify
from flaredb.backup.windows import find_windows
from flaredb.local.ports import HOST, PortPicker
from flaredb.local.waiting import wait_until
from flaredb.model.errors import ConfigError
from flaredb.testing import Cluster
from tests.backup import logs
from tests.backup.test_places import ROWS, add_backup, add_chunk
from tests.integration.test_backup import flaredb
from tests.patience import HANG_S

WEED = shutil.which("weed")
pytestmark = [
    pytest.mark.process,
    pytest.mark.thorough,
    pytest.mark.skipif(WEED is None, reason="needs SeaweedFS: the program `weed`, in conda-forge's package seaweedfs"),
]
SERVERS = ("master", "volume", "filer", "s3")
KEYS = {"accessKey": "backups", "secretKey": "a secret"}


@pytest.fixture(scope="module")
def bucket(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The URL of an empty bucket. The environment has what its clients need."""
    directory = tmp_path_factory.mktemp("seaweedfs")
    picker = PortPicker()
    ports = {name: picker.pick() for name in SERVERS}
    identity = {"name": "backups", "credentials": [KEYS], "actions": ["Admin", "Read", "Write", "List"]}
    (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    command = [str(WEED), "server", f"-dir={directory}", f"-ip={HOST}", "-s3", f"-s3.config={directory / 's3.json'}"]
    command += [f"-{name}.port={port}" for name, port in ports.items()]
    command += [f"-{name}.port.grpc={picker.pick()}" for name in SERVERS]
    command += ["-s3.port.iceberg=0", "-master.volumeSizeLimitMB=16", "-master.telemetry=false"]
    log = directory / "log"
    with log.open("wb") as output, pytest.MonkeyPatch.context() as patch:
        server = subprocess.Popen(command, stdout=output, stderr=output, cwd=directory)
        try:
            patch.setenv("AWS_ENDPOINT_URL", f"http://{HOST}:{ports['s3']}")
            patch.setenv("AWS_ACCESS_KEY_ID", KEYS["accessKey"])
            patch.setenv("AWS_SECRET_ACCESS_KEY", KEYS["secretKey"])
            patch.setenv("AWS_DEFAULT_REGION", "us-east-1")
            assert wait_until(_make_bucket, HANG_S), log.read_text()
            yield "s3://bucket"
        finally:
            server.kill()  # a polite end takes half a minute
            server.wait(HANG_S)


def _make_bucket() -> bool:
    try:
        boto3.client("s3").create_bucket(Bucket="bucket")
        for _ in range(3):  # the first may succeed although the server is still creating its volumes
            boto3.client("s3").put_object(Bucket="bucket", Key="probe", Body=b"x")
    except BotoCoreError, ClientError:
        return False
    return True


@pytest.fixture
def storage(bucket: str) -> Storage:
    return open_storage(f"{bucket}/some/prefix")


def test_backups_in_a_bucket_are_kept_verified_and_deleted(storage: Storage) -> None:
    chunks = add_chunk(storage, ROWS), add_chunk(storage, ROWS[:1])
    add_backup(storage, "1", *chunks)
    manifest = add_backup(storage, "2", chunks[0])
    assert find_backup(storage, "") == manifest
    assert keep_newest(storage, manifest, 1) == ["1"]
    assert verify(storage, manifest) == []
    assert len(list(storage.names("chunks/"))) == 1
    assert list(open_storage("s3://bucket").names("some/prefix/backups/")) == ["some/prefix/backups/2.json"]


def test_what_is_missing_is_named(storage: Storage, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(StorageError, match="s3://bucket/some/prefix/x"):
        storage.get("x")
    with pytest.raises(StorageError, match=r"s3://other/x.*NoSuch"):
        open_storage("s3://other").get("x")
    with pytest.raises(ConfigError, match="s3://BUCKET/PREFIX"):
        open_storage("s3://")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    monkeypatch.setattr(boto3, "DEFAULT_SESSION", None)  # it keeps the right one
    with pytest.raises(StorageError, match="SignatureDoesNotMatch"):
        open_storage("s3://bucket").put("x", b"")


def test_a_cluster_is_backed_up_to_a_bucket_and_restored_from_it(bucket: str) -> None:
    place = f"{bucket}/nightly"
    rows = {b"%06d" % number: os.urandom(1_000) for number in range(3_000)}
    with Cluster(1, split_keys=["001500"]) as cluster, cluster.connect() as db:
        db.put_many(rows)
        flaredb(cluster, "backup", "create", place)
        assert "is whole" in flaredb(cluster, "backup", "verify", place)
        db.delete_range(everything=True)
        flaredb(cluster, "backup", "restore", place)
        assert dict(db.scan(limit=None)) == rows


def test_pd_makes_backups_in_a_bucket(bucket: str) -> None:
    with Cluster(1) as cluster, cluster.connect() as db:
        db.put(b"key", b"value")
        flaredb(cluster, "ctl", "config", "set", "backup-place", f"{bucket}/by-pd")
        assert wait_until(lambda: "\teverything\t1\t" in flaredb(cluster, "backup", "list", f"{bucket}/by-pd"), HANG_S)


def test_a_log_is_joined_and_pruned_in_a_bucket(bucket):
    storage = open_storage(f"{bucket}/log")
    logs.add_segments(storage, 0, 32, step=2)
    for second in (1, 13):
        logs.add_base(storage, logs.ts(second))
    upkeep = LogUpkeep(storage, Pace(upkeep_ms=10_000, window_ms=15_000))
    assert upkeep.run(logs.LOG, logs.ts(32))
    assert upkeep.run(logs.LOG, logs.ts(32))
    assert len(list_segments(storage)) == 4
    assert logs.all_changes(storage, *find_windows(storage)) == logs.changes_of(13, 32)


def test_the_first_claim_stays(storage):
    for data in (b"first", b"second"):
        storage.put_if_absent("owners/7", data)
    assert storage.get("owners/7") == b"first"
