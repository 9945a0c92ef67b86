"""The other databases that trial runs include if they are installed."""

import shutil
from importlib.util import find_spec
from pathlib import Path

from bench.harness.etcd_cluster import etcd_binary


def installed_peers():
    """The option that adds each, by its name. MongoDB is found by PATH."""
    mongod = find_spec("pymongo") and shutil.which("mongod")
    peers = {"MongoDB": f"--mongodb={Path(mongod).parent}"} if mongod else {}
    return peers | ({"etcd": "--etcd"} if etcd_binary() else {})
