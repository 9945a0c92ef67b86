"""The call that makes views."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, overload

from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    # Programs that store bytes start without this code.
    from flaredb.client.interface import Buffer
    from flaredb.client.views.aio_view import View
    from flaredb.codecs import Codec, Name
else:
    [Buffer] = lazy_types("flaredb.client.interface", "Buffer")
    [View] = lazy_types("flaredb.client.views.aio_view", "View")
    [Codec, Name] = lazy_types("flaredb.codecs", "Codec", "Name")


class Viewing:
    """What clients and databases have in order to make views."""

    @overload
    def view(self, prefix: Buffer | str, codec: None = None) -> View[bytes, bytes]: ...
    @overload
    def view(self, prefix: Buffer | str, codec: Literal["utf-8"]) -> View[str, str]: ...
    @overload
    def view(self, prefix: Buffer | str, codec: Literal["json", "msgpack"]) -> View[str, Any]: ...
    @overload
    def view[K, V](self, prefix: Buffer | str, codec: Codec[K, V]) -> View[K, V]: ...
    def view(self, prefix: Buffer | str, codec: Name | Codec[Any, Any] | None = None) -> View[Any, Any]:
        """A view of the keys that start with ``prefix`` (bytes, or text as UTF-8). Does no I/O.

        ``codec``: how keys and values become bytes: "utf-8", "json", "msgpack" or a flaredb.codecs.Codec. Without one,
        they are bytes. The view has all the calls of this object, and takes keys without the prefix.
        """
        from flaredb.client.views.aio_view import View
        from flaredb.client.views.coding import Coding
        from flaredb.codecs import binary

        return View(self, Coding(binary()).below(prefix, codec))
