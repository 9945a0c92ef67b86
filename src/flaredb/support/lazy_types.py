"""Types that only annotations need: ``typing.get_type_hints`` finds them, and nothing else imports their modules.

    if TYPE_CHECKING:
        from flaredb.codecs import Codec, Name
    else:
        [Codec, Name] = lazy_types("flaredb.codecs", "Codec", "Name")

A stand-in serves only in annotations.
"""

from typing import Any


class _Reference(str):
    """An expression that imports a type. ``typing`` evaluates it, as it does any string in an annotation."""

    __slots__ = ()

    def __getitem__(self, arguments: Any) -> Any:
        return super().__getitem__(arguments) if isinstance(arguments, int | slice) else eval(self)[arguments]

    def __or__(self, other: Any) -> Any:
        return eval(self) | (eval(other) if isinstance(other, _Reference) else other)

    def __ror__(self, other: Any) -> Any:
        return other | eval(self)


def lazy_types(module: str, *names: str) -> list[Any]:
    """Stand-ins for these names of ``module``."""
    return [_Reference(f"__import__('importlib').import_module({module!r}).{name}") for name in names]
