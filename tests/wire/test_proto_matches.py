"""The definitions in proto/ match TiKV's protocol, and the generated code matches the definitions.

testdata/ has the protocol as plain tables that were not made from proto/. So a mistake in a .proto file (a number, a
type, a oneof) fails here, instead of making clients read garbage.
"""

import importlib
import importlib.util
from itertools import chain
from pathlib import Path
from types import ModuleType

import pytest
from google.protobuf.descriptor import Descriptor, EnumDescriptor, FieldDescriptor, FileDescriptor
from google.protobuf.descriptor_pb2 import DescriptorProto

import flaredb.wire.pb
from flaredb.wire.pb import kvrpcpb_pb2, metapb_pb2, tikvpb_pb2
from flaredb.wire.services import (
    ETCD_CLUSTER_METHODS,
    ETCD_KV_METHODS,
    KEYSPACE_METHODS,
    PD_METHODS,
    TIKV_METHODS,
    Method,
)

ROOT = Path(__file__).resolve().parents[2]
TESTDATA = Path(__file__).parent / "testdata"
GENERATED_DIR = Path(flaredb.wire.pb.__path__[0])

SCALARS = {
    FieldDescriptor.TYPE_FIXED64: "fixed64",
    FieldDescriptor.TYPE_DOUBLE: "double",
    FieldDescriptor.TYPE_INT64: "int64",
    FieldDescriptor.TYPE_UINT64: "uint64",
    FieldDescriptor.TYPE_INT32: "int32",
    FieldDescriptor.TYPE_UINT32: "uint32",
    FieldDescriptor.TYPE_BOOL: "bool",
    FieldDescriptor.TYPE_STRING: "string",
    FieldDescriptor.TYPE_BYTES: "bytes",
}

# Numbers that the protocol no longer uses: older peers would misread a new field with one of them.
RESERVED = {
    "kvrpcpb.PrewriteRequest": [(1002, 1002)],
    "kvrpcpb.PrewriteResponse": [(1005, 1005), (1006, 1006)],
    "kvrpcpb.ScanRequest": [(1012, 1012)],
    "kvrpcpb.ScanResponse": [(1012, 1012)],
    "pdpb.RegionLoad": [(7, 7)],
    "kvrpcpb.Context": [(4, 4), (26, 26)],
    "tikvpb.BatchCommandsRequest.Request": [(27, 32), (1000, 1199)],
    "tikvpb.BatchCommandsResponse.Response": [(27, 32)],
    "raft_serverpb.ExtraMessage": [(1000, 1199)],
    "raft_serverpb.SnapshotMeta": [(1000, 1199)],
    "raft_cmdpb.RaftCmdRequest": [(100, 200)],
    "raft_cmdpb.CommitMergeRequest": [(101, 200)],
    "pdpb.GetRegionResponse": [(4, 4)],
    "pdpb.StoreStats": [(1000, 1199)],
    "pdpb.RegionHeartbeatRequest": [(11, 11)],
    "replication_modepb.ReplicationStatus": [(1000, 1199)],
}


OWN = {
    "kvrpcpb.GetRequest 1001 asks_expiry bool",
    "kvrpcpb.GetRequest 1020 contention bytes",
    "kvrpcpb.LockInfo 1001 holder string",
    "kvrpcpb.GetRequest 1002 lease uint32",
    "kvrpcpb.GetResponse 1004 lease_ts uint64",
    "kvrpcpb.GetResponse 1005 offers_lease bool",
    "kvrpcpb.GetResponse 1001 expires_ms uint64",
    "kvrpcpb.GetResponse 1003 cluster_version string",
    "kvrpcpb.KvPair 1001 expires_ms uint64",
    "kvrpcpb.Mutation 1001 expires_ms uint64",
    "kvrpcpb.PessimisticLockResponse 1001 expires_ms repeated:uint64",
    "kvrpcpb.PessimisticLockRequest 1110 waited_ms uint32",
    "kvrpcpb.PessimisticLockRequest 1111 left_ms uint32",
    "tikvpb.BatchCommandsRequest.Request 2047 new_work fixed64",
    "kvrpcpb.ScanLockRequest 1110 writable_only bool",
    "kvrpcpb.ScanRequest 1001 tally uint32",
    "kvrpcpb.ScanRequest 1002 left_out repeated:bytes",
    "kvrpcpb.ScanRequest 1003 may_stop bool",
    "kvrpcpb.ScanRequest 1004 page_bytes uint32",
    "kvrpcpb.BatchGetRequest 1004 page_bytes uint32",
    "kvrpcpb.RawScanRequest 1004 page_bytes uint32",
    "kvrpcpb.RawBatchGetRequest 1004 page_bytes uint32",
    "kvrpcpb.ScanRequest 1010 extra_key bytes",
    "kvrpcpb.ScanRequest 1011 checks bytes",
    "kvrpcpb.ScanRequest 1015 listing bytes",
    "kvrpcpb.ScanResponse 1015 listed repeated:uint32",
    "kvrpcpb.ScanRequest 1016 reaches bool",
    "kvrpcpb.ScanRequest 1017 other_ranges bytes",
    "kvrpcpb.BatchGetRequest 1017 other_keys repeated:bytes",
    "kvrpcpb.ScanResponse 1016 limit_ts uint64",
    "kvrpcpb.ScanResponse 1017 lease_ms uint32",
    "kvrpcpb.ScanResponse 1013 is_remembered bool",
    "kvrpcpb.ScanRequest 1020 packs bool",
    "kvrpcpb.ScanResponse 1020 packed bytes",
    "kvrpcpb.BatchGetRequest 1020 packs bool",
    "kvrpcpb.BatchGetResponse 1020 packed bytes",
    "kvrpcpb.BatchGetResponse 1013 is_remembered bool",
    "kvrpcpb.ScanResponse 1010 extra_value repeated:bytes",
    "kvrpcpb.ScanResponse 1011 verdicts bytes",
    "kvrpcpb.ScanResponse 1001 is_tally bool",
    "kvrpcpb.ScanResponse 1002 keys uint64",
    "kvrpcpb.ScanResponse 1003 size uint64",
    "kvrpcpb.ScanResponse 1004 rest repeated:bytes",
    "pdpb.RegionHeartbeatRequest 1001 key_samples repeated:pdpb.KeySample",
    "pdpb.StoreStats 1213 cpu_load pdpb.CpuLoad",
    "pdpb.StoreStats 1201 stuck_regions repeated:uint64",
    "pdpb.StoreStats 1202 region_split_size uint64",
    "pdpb.StoreStats 1203 region_split_keys uint64",
    "pdpb.StoreStats 1204 advancing_snap_count uint32",
    "pdpb.StoreStats 1205 region_max_size uint64",
    "pdpb.StoreStats 1206 region_max_keys uint64",
    "pdpb.StoreStats 1207 has_slow_links bool",
    "pdpb.StoreStats 1208 repeated_exits uint32",
    "pdpb.StoreStats 1210 reserve uint64",
    "pdpb.StoreStats 1211 is_full bool",
    "pdpb.StoreStats 1212 disk_id uint64",
    "pdpb.StoreStats 1230 gc_safe_point uint64",
    "pdpb.AskBatchSplitRequest 1001 bounds repeated:uint64",
    "pdpb.SplitRegionsRequest 1001 may_merge bool",
    "pdpb.RegionHeartbeatResponse 1001 merge_into metapb.Region",
    "pdpb.Timestamp 1001 offset_ms int64",
    "pdpb.Timestamp 1002 offset_since_ms int64",
    "pdpb.Timestamp 1003 is_restored bool",
    "pdpb.Timestamp 1004 forked_ts uint64",
    "pdpb.StoreHeartbeatRequest 1001 clock bytes",
    "pdpb.StoreHeartbeatResponse 1001 clock bytes",
    "pdpb.TsoResponse 1001 signed_ts bytes",
    "pdpb.TsoResponse 1002 proxy string",
    "pdpb.TsoResponse 1003 unguarded_ms uint32",
    "pdpb.TsoResponse 1004 has_new_member bool",
    "pdpb.GetMembersResponse 1001 release string",
    "pdpb.GetMinTSResponse 1001 signing_key bytes",
    "pdpb.GetMinTSResponse 1002 gc_safe_point uint64",
    "pdpb.GetMinTSResponse 1003 spare uint32",
    "kvrpcpb.PrewriteRequest 1001 terms bytes",
    "kvrpcpb.PrewriteResponse 1001 result repeated:bytes",
    "kvrpcpb.PrewriteResponse 1002 unchanged bool",
    "kvrpcpb.PrewriteResponse 1003 cancelled bool",
    "kvrpcpb.PrewriteResponse 1004 cluster_version string",
    *(
        f"kvrpcpb.{name}Request 1100 signed_ts bytes"
        for name in (
            *("Get", "BatchGet", "Scan", "ScanLock", "RawCoprocessor", "Prewrite", "Commit", "BatchRollback"),
            *("Cleanup", "CheckTxnStatus", "CheckSecondaryLocks", "ResolveLock", "TxnHeartBeat"),
            *("PessimisticLock", "PessimisticRollback"),
        )
    ),
}
"""FlareDB's own fields, which others skip."""


def golden_lines(name: str) -> set[str]:
    lines = (TESTDATA / name).read_text(encoding="utf-8").splitlines()
    return {line for line in lines if line and not line.startswith("#")}


def subjects(lines: set[str]) -> set[str]:
    return {line.split()[0] for line in lines}


def assert_same_lines(actual: set[str], golden: set[str]) -> None:
    assert sorted(golden - actual) == [], "in the protocol, not in proto/"
    assert sorted(actual - golden) == [], "in proto/, not in the protocol"


def value_type(field: FieldDescriptor) -> str:
    named = field.message_type or field.enum_type
    return SCALARS[field.type] if named is None else str(named.full_name)


def field_type(field: FieldDescriptor, repeated: bool) -> str:
    if not repeated:
        return value_type(field)
    message = field.message_type
    if message is not None and message.GetOptions().map_entry:
        key, value = message.fields
        return f"map<{value_type(key)},{value_type(value)}>"
    return f"repeated:{value_type(field)}"


def message_lines(message: Descriptor) -> set[str]:
    """The message in the notation of fields.txt."""
    if not message.fields:
        return {f"{message.full_name} - - -"}
    proto = proto_of(message)
    lines = set()
    for field, stated in zip(message.fields, proto.field, strict=True):
        kind = field_type(field, stated.label == stated.LABEL_REPEATED)
        oneof = f" oneof:{field.containing_oneof.name}" if field.containing_oneof else ""
        lines.add(f"{message.full_name} {field.number} {field.name} {kind}{oneof}")
    return lines


def proto_of(message: Descriptor) -> DescriptorProto:
    proto = DescriptorProto()
    message.CopyToProto(proto)
    return proto


def descriptors() -> list[FileDescriptor]:
    names = sorted(path.stem for path in GENERATED_DIR.glob("*_pb2.py"))
    return [importlib.import_module(f"flaredb.wire.pb.{name}").DESCRIPTOR for name in names]


def all_messages() -> dict[str, Descriptor]:
    found: dict[str, Descriptor] = {}
    todo = [message for file in descriptors() for message in file.message_types_by_name.values()]
    while todo:
        message = todo.pop()
        found[message.full_name] = message
        todo.extend(message.nested_types)
    return found


def all_enums() -> dict[str, EnumDescriptor]:
    enums = [enum for file in descriptors() for enum in file.enum_types_by_name.values()]
    enums += [enum for message in all_messages().values() for enum in message.enum_types]
    return {enum.full_name: enum for enum in enums}


def load_generator() -> ModuleType:
    spec = importlib.util.spec_from_file_location("gen_proto", ROOT / "scripts" / "gen_proto.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def test_fields_of_every_listed_message_are_those_of_the_protocol() -> None:
    golden = golden_lines("fields.txt")
    messages = all_messages()
    listed = [messages[name] for name in subjects(golden) if name in messages]
    assert_same_lines({line for message in listed for line in message_lines(message)}, golden | OWN)


def test_values_of_every_listed_enum_are_those_of_the_protocol() -> None:
    golden = golden_lines("enums.txt")
    enums = all_enums()
    listed = [enums[name] for name in subjects(golden) if name in enums]
    actual = {f"{enum.full_name} {value.number} {value.name}" for enum in listed for value in enum.values}
    assert_same_lines(actual, golden)


SERVICES = {
    "tikvpb.Tikv": TIKV_METHODS,
    "pdpb.PD": PD_METHODS,
    "keyspacepb.Keyspace": KEYSPACE_METHODS,
    "etcdserverpb.KV": ETCD_KV_METHODS,
    "etcdserverpb.Cluster": ETCD_CLUSTER_METHODS,
}


def test_services_have_exactly_the_methods_of_the_protocol() -> None:
    def line(method: Method) -> str:
        request = "stream:" * method.client_streaming + method.request.DESCRIPTOR.full_name
        response = "stream:" * method.server_streaming + method.response.DESCRIPTOR.full_name
        return f"{method.path} {request} {response}"

    assert_same_lines(
        set(map(line, chain.from_iterable(table.values() for table in SERVICES.values()))), golden_lines("methods.txt")
    )


def test_every_service_defined_in_proto_has_a_method_table() -> None:
    defined = {service.full_name for file in descriptors() for service in file.services_by_name.values()}
    assert defined == set(SERVICES)
    for service, methods in SERVICES.items():
        assert [method.path for method in methods.values()] == [f"/{service}/{name}" for name in methods]


@pytest.mark.parametrize(("name", "ranges"), RESERVED.items(), ids=list(RESERVED))
def test_numbers_the_protocol_gave_up_are_reserved(name: str, ranges: list[tuple[int, int]]) -> None:
    proto = proto_of(all_messages()[name])
    assert sorted((r.start, r.end - 1) for r in proto.reserved_range) == ranges


def test_method_tables_hand_out_the_generated_classes_and_grpc_shapes() -> None:
    assert TIKV_METHODS["RawGet"].request is kvrpcpb_pb2.RawGetRequest
    assert TIKV_METHODS["BatchCommands"].response is tikvpb_pb2.BatchCommandsResponse
    shapes = {
        "unary_unary": TIKV_METHODS["RawGet"],
        "unary_stream": TIKV_METHODS["CoprocessorStream"],
        "stream_unary": TIKV_METHODS["Snapshot"],
        "stream_stream": PD_METHODS["RegionHeartbeat"],
    }
    assert {shape: method.arity for shape, method in shapes.items()} == {shape: shape for shape in shapes}
    assert TIKV_METHODS["KVPessimisticRollback"].path == "/tikvpb.Tikv/KVPessimisticRollback"


def test_a_request_has_the_bytes_a_tikv_client_sends() -> None:
    """The bytes are written by hand: tag = number << 3 | wire type; context 1, region_id 1, epoch 2, key 2, cf 3."""
    epoch = metapb_pb2.RegionEpoch(conf_ver=5, version=7)
    request = kvrpcpb_pb2.RawGetRequest(
        context=kvrpcpb_pb2.Context(region_id=3, region_epoch=epoch, api_version=kvrpcpb_pb2.V2),
        key=b"k",
        cf="raw",
    )
    context = bytes.fromhex("08 03  12 04 08 05 10 07  a8 01 02")
    encoded = bytes([0x0A, len(context)]) + context + b"\x12\x01k" + b"\x1a\x03raw"
    assert request.SerializeToString(deterministic=True) == encoded
    assert kvrpcpb_pb2.RawGetRequest.FromString(encoded) == request


def test_fields_that_are_not_declared_survive_a_round_trip() -> None:
    """Of some requests proto/ defines only the context. Decoding and encoding one must keep the rest."""
    sent = bytes.fromhex("0a 02 08 03  12 01 6b  18 2a")  # context and two more fields
    assert kvrpcpb_pb2.FlushRequest.FromString(sent).SerializeToString() == sent


def test_generated_code_matches_proto() -> None:
    pytest.importorskip("grpc_tools", reason="grpcio-tools, the protobuf compiler, is not installed")
    generator = load_generator()
    assert generator.differing(generator.described(), generator.committed_descriptors()) == []


def test_generator_names_what_differs() -> None:
    differing = load_generator().differing
    assert differing({"a": "1", "b": "1"}, {"b": "2", "c": "1"}) == ["a", "b", "c"]
    assert differing({"a": "1"}, {"a": "1"}) == []
