"""Generated protobuf modules; `scripts/gen_proto.py` writes every file here but this one. Do not edit them."""

from typing import Any

from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper
from google.protobuf.message import Message
from google.protobuf.reflection import GeneratedProtocolMessageType

POOL: Any = DescriptorPool()
"""Holds all our descriptors. Clients of etcd and TiKV define the same names in protobuf's default pool."""


def define_types(file: Any, module_name: str, module: dict[str, Any]) -> None:
    """Put a file's enums and messages into its module.

    protobuf's own builder would also register them in the default pool, if protobuf runs as pure Python.
    """

    def message_class(descriptor: Any) -> Any:
        members = {nested.name: message_class(nested) for nested in descriptor.nested_types}
        members.update(DESCRIPTOR=descriptor, __module__=module_name)
        return GeneratedProtocolMessageType(descriptor.name, (Message,), members)

    for name, enum in file.enum_types_by_name.items():
        module[name], module[f"_{name.upper()}"] = EnumTypeWrapper(enum), enum
        module.update((value.name, value.number) for value in enum.values)
    for name, descriptor in file.message_types_by_name.items():
        module[name] = message_class(descriptor)
    for name, service in file.services_by_name.items():
        module[f"_{name.upper()}"] = service
