"""A real cluster with TLS, and its clients by name."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import flaredb
from flaredb.local.cluster import LocalCluster
from flaredb.local.plan import private_plan
from flaredb.local.processes import Processes
from flaredb.rpc.blocking import BlockingChannel
from flaredb.security.certificates import create_client
from flaredb.security.tls import Tls, TlsFiles
from flaredb.status.pd_http import Pd
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.pb import pdpb_pb2 as pdpb
from flaredb.wire.services import PD_METHODS, TIKV_METHODS
from tests.cli.rig import run
from tests.integration.cluster import PORTS
from tests.patience import HANG_S


class Rig:
    def __init__(self, cluster: LocalCluster, stack: ExitStack) -> None:
        self.cluster = cluster
        self._stack = stack
        self._channels = {}

    def files(self, name):
        directory = self.cluster.certificates.directory
        if not (directory / f"client.{name}.crt").exists():
            create_client(directory, name)
        return TlsFiles(*(str(directory / file) for file in ("ca.crt", f"client.{name}.crt", f"client.{name}.key")))

    def url(self, name, address=""):
        files = self.files(name)
        return f"flaredb://{address or self.cluster.plan.pd_address}/?ca={files.ca}&cert={files.cert}&key={files.key}"

    def raw(self, name):
        return self._stack.enter_context(flaredb.connect(self.url(name), timeout=HANG_S))

    def db(self, name):
        return self._stack.enter_context(flaredb.open(self.url(name), timeout=HANG_S))

    def try_rights(self, *words):
        return run("ctl", "rights", *words, "--pd", self.cluster.url)

    def rights(self, *words):
        ran = self.try_rights(*words)
        assert ran.code == 0, ran
        return ran.out

    def channel(self, name, address):
        if (name, address) not in self._channels:
            channel = self._channels[name, address] = BlockingChannel(address, Tls(self.files(name)))
            self._stack.callback(channel.close)
        return self._channels[name, address]

    def at_pd(self, name, method, address="", **fields):
        channel = self.channel(name, address or self.cluster.plan.pds[0].address)
        if not hasattr(self, "_header"):
            self._header = pdpb.RequestHeader(cluster_id=Pd(self.cluster.url).cluster().id)
        return channel.call(PD_METHODS[method], PD_METHODS[method].request(header=self._header, **fields), HANG_S)

    def ts(self):
        stamp = self.at_pd("operator", "GetMinTS").timestamp
        return stamp.physical << 18 | stamp.logical

    def context(self):
        """That of the first region."""
        found = self.at_pd("operator", "GetRegion", region_key=b"")
        return pb.Context(region_id=found.region.id, region_epoch=found.region.region_epoch, peer=found.leader)

    def call(self, name, method, context=None, store=0, **fields):
        """A call to the first region on one store."""
        request = TIKV_METHODS[method].request(context=context or self.context(), **fields)
        return self.channel(name, self.cluster.stores[store].ports.address).call(TIKV_METHODS[method], request, HANG_S)


@contextmanager
def running(directory: Path, stores=1, pds=1, split_keys=(), has_tls=True) -> Iterator[Rig]:
    with Processes(directory) as processes, ExitStack() as stack:
        cluster = LocalCluster(directory, private_plan(stores, split_keys, PORTS, pds), processes, has_tls=has_tls)
        cluster.start()
        cluster.wait_serving(HANG_S)
        yield Rig(cluster, stack)
