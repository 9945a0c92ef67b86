"""The official client in clusters whose regions begin at raw keys, with keys that do not show its kind.

See docs/design/clients.md#region-bounds.
"""

import grpc
import pytest
from bench.harness.official_client import connected

from flaredb.model.keys import encode_memcomparable
from flaredb.testing import Cluster
from flaredb.wire.pb import pdpb_pb2 as pdpb
from flaredb.wire.services import PD_METHODS
from tests.patience import HANG_S

pytestmark = pytest.mark.process

FIRST = encode_memcomparable(b"m")
RAW = [FIRST, *(b"user:%08d" % number for number in range(90))]
TXN = [b"A", b"n", b"z"]
SPLIT_KEYS = ["L", "user:00000030", "user:00000060"]


def raw_keys(address):
    with connected(address) as client:
        return [key for key, _ in client.scan(FIRST, end=b"z", limit=1_000)]


def txn_keys(address, ts):
    """Read by a client that never asks for a timestamp."""
    with connected(address, "TransactionClient") as client:
        snapshot = client.snapshot(ts, pessimistic=False)
        return [key for key, _ in snapshot.scan(b"", end=b"", limit=1_000, include_start=True, include_end=False)]


def write_txn(address):
    with connected(address, "TransactionClient") as client:
        txn = client.begin(pessimistic=False)
        for key in TXN:
            txn.put(key, b"v")
        txn.commit()
        return client.current_timestamp()


def test_from_an_empty_cluster_to_one_with_both_kinds_of_data():
    with Cluster(1, split_keys=SPLIT_KEYS) as cluster:
        address = cluster.address
        assert raw_keys(address) == txn_keys(address, 1) == []
        with connected(address) as client:
            client.batch_put(dict.fromkeys(RAW, b"v"))
        assert raw_keys(address) == RAW
        ts = write_txn(address)
        assert txn_keys(address, ts) == txn_keys(cluster.txn_address, ts) == TXN
        assert raw_keys(address) == raw_keys(cluster.raw_address) == RAW
        with connected(address) as client:
            client.delete_range(FIRST, b"z")
        assert (raw_keys(address), txn_keys(address, ts)) == ([], TXN)


def call(address, name, **fields):
    method = PD_METHODS[name]
    with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        stub = channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        return stub(method.request(**fields), timeout=HANG_S, compression=grpc.Compression.Gzip)


@pytest.mark.thorough
def test_every_member_keeps_clients_at_the_urls_of_their_kind():
    long_key = encode_memcomparable(b"A" * 500)  # gRPC compresses only what gets smaller
    with Cluster(1, split_keys=["L"], pds=3) as cluster:
        for addresses, end in ((cluster.raw_address, b"L"), (cluster.txn_address, encode_memcomparable(b"L"))):
            urls = {f"http://{address}" for address in addresses.split(",")}
            for address in addresses.split(","):
                found = call(address, "GetMembers")
                assert {member.client_urls[0] for member in (found.leader, *found.members)} <= urls
                header = pdpb.RequestHeader(cluster_id=found.header.cluster_id)
                assert call(address, "GetRegion", header=header, region_key=long_key).region.end_key == end
