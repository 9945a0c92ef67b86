"""Other packages may define our protobuf names. interop/python tries real ones."""

import os
import subprocess
import sys

import pytest

from tests.patience import HANG_S

PROGRAM = """
import importlib, pkgutil
from google.protobuf import descriptor_pb2, descriptor_pool

default = descriptor_pool.Default()

def define(package, names):
    file = descriptor_pb2.FileDescriptorProto(name=f"theirs/{package}.proto", package=package)
    for name in names:
        file.message_type.add(name=name)
    default.AddSerializedFile(file.SerializeToString())

define("mvccpb", ["KeyValue"])

from flaredb.wire import client_frames, lazy_context, pb

files = [importlib.import_module(f"{pb.__name__}.{each.name}").DESCRIPTOR for each in pkgutil.iter_modules(pb.__path__)]
for file in (*files, lazy_context.BatchCommandsRequest.DESCRIPTOR.file, client_frames._Response.DESCRIPTOR.file):
    if file.package != "mvccpb":
        define(file.package, [*file.message_types_by_name, *file.enum_types_by_name, *file.services_by_name])

assert not default.FindMessageTypeByName("mvccpb.KeyValue").fields
assert pb.mvccpb_pb2.KeyValue.DESCRIPTOR.full_name == "mvccpb.KeyValue"
response = pb.etcdserverpb_pb2.RangeResponse(kvs=[pb.mvccpb_pb2.KeyValue(key=b"k")])
assert type(response).FromString(response.SerializeToString()).kvs[0].key == b"k"
"""


@pytest.mark.thorough
@pytest.mark.parametrize("implementation", ["upb", "python"])
def test_our_names_are_free_before_and_after_our_import(implementation: str) -> None:
    """Programs with old generated code, such as that of etcd3, have to run protobuf as pure Python."""
    environment = os.environ | {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": implementation}
    ran = subprocess.run(
        [sys.executable, "-c", PROGRAM], env=environment, capture_output=True, text=True, timeout=HANG_S
    )
    assert ran.returncode == 0, ran.stderr
