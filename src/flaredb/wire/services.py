"""The gRPC methods of every service, as tables read from the descriptors in `wire.pb`.

Servers register generic handlers from these tables and clients build their calls from them, instead of using generated
service code. So paths, message types and streaming are defined once, in proto/.
"""

from typing import Any, Literal

from google.protobuf.descriptor import FileDescriptor, MethodDescriptor
from google.protobuf.message_factory import GetMessageClass

from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.pb import etcdserverpb_pb2, keyspacepb_pb2, pdpb_pb2, tikvpb_pb2

FORWARDED_HOST = "pd-forwarded-host"
"""Header in which clients of PD name the member that is to handle the call."""

Arity = Literal["unary_unary", "unary_stream", "stream_unary", "stream_stream"]


@dataclass(frozen=True, slots=True)
class Method:
    """One remote procedure: its path, message types and streaming."""

    path: str  # "/package.Service/Name", as sent in the HTTP/2 :path header
    request: type[Any]  # a Message class created at run time, whose fields type checkers do not know
    response: type[Any]
    client_streaming: bool
    server_streaming: bool

    @property
    def name(self) -> str:
        """The last part of the path: "RawGet" of "/tikvpb.Tikv/RawGet"."""
        return self.path.rpartition("/")[2]

    @property
    def arity(self) -> Arity:
        """grpc's name for this kind of streaming: a method of Channel, and the start of `..._rpc_method_handler`."""
        if self.client_streaming:
            return "stream_stream" if self.server_streaming else "stream_unary"
        return "unary_stream" if self.server_streaming else "unary_unary"

    def on(self, channel: Any) -> Any:
        """The method as a function of a channel: ours (rpc/channels.py), or grpcio's."""
        make = getattr(channel, self.arity)
        return make(self.path, self.request.SerializeToString, self.response.FromString)


def _method(method: MethodDescriptor) -> Method:
    return Method(
        path=f"/{method.containing_service.full_name}/{method.name}",
        request=GetMessageClass(method.input_type),
        response=GetMessageClass(method.output_type),
        client_streaming=method.client_streaming,
        server_streaming=method.server_streaming,
    )


def _methods(file: FileDescriptor, service_name: str) -> dict[str, Method]:
    return {method.name: _method(method) for method in file.services_by_name[service_name].methods}


# Each table is keyed by the bare method name, in the order of the .proto file.
TIKV_METHODS = _methods(tikvpb_pb2.DESCRIPTOR, "Tikv")
PD_METHODS = _methods(pdpb_pb2.DESCRIPTOR, "PD")
KEYSPACE_METHODS = _methods(keyspacepb_pb2.DESCRIPTOR, "Keyspace")
ETCD_KV_METHODS = _methods(etcdserverpb_pb2.DESCRIPTOR, "KV")
ETCD_CLUSTER_METHODS = _methods(etcdserverpb_pb2.DESCRIPTOR, "Cluster")
