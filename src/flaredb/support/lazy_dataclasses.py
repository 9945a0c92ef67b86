"""``dataclass`` for internal classes: each method is compiled when it is first used, not at the import.

The standard decorator compiles up to six methods for a class, and a process uses few of them. It still finds the fields
and makes the slots here, so ``fields``, ``replace`` and ``match`` work as usual. Classes of the public API use the
standard decorator, and a frozen one of those cannot inherit from one of these. See docs/design/deploy.md#directories.
"""

import dataclasses
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NoReturn

_NOT_GIVEN = object()


class _Deferred:
    """Stands for a method until that is looked up. Threads that do so at once each make it, which does no harm."""

    __slots__ = ("_cls", "_name", "_source")

    def __init__(self, cls: type, name: str, source: Callable[[Any, dict[str, Any]], str]) -> None:
        self._cls, self._name, self._source = cls, name, source

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        scope: dict[str, Any] = {"__name__": self._cls.__module__}
        exec(self._source(self._cls, scope), scope)
        method = scope[self._name]
        method.__qualname__ = f"{self._cls.__qualname__}.{self._name}"
        setattr(self._cls, self._name, method)
        return method.__get__(instance, owner)


def _init(cls: Any, scope: dict[str, Any]) -> str:
    parameters, lines = ["self"], []
    for each in dataclasses.fields(cls):
        name = value = parameter = each.name
        if each.default_factory is not dataclasses.MISSING:
            scope[f"__factory_{name}"], scope["__not_given"] = each.default_factory, _NOT_GIVEN
            parameter, value = f"{name}=__not_given", f"__factory_{name}() if {name} is __not_given else {name}"
        elif each.default is not dataclasses.MISSING:
            scope[f"__default_{name}"] = each.default
            parameter = f"{name}=__default_{name}"
        parameters.append(parameter)
        if cls.__setattr__ is _refuse:
            scope[f"__set_{name}"] = getattr(cls, name).__set__  # of its slot
            lines.append(f"__set_{name}(self, {value})")
        else:
            lines.append(f"self.{name} = {value}")
    lines.append("self.__post_init__()" if hasattr(cls, "__post_init__") else "return")
    return f"def __init__({', '.join(parameters)}): {'; '.join(lines)}"


def _repr(cls: Any, _scope: dict[str, Any]) -> str:
    shown = ", ".join(f"{each.name}={{self.{each.name}!r}}" for each in dataclasses.fields(cls) if each.repr)
    return f"def __repr__(self): return f'{{self.__class__.__qualname__}}({shown})'"


def _eq(cls: Any, _scope: dict[str, Any]) -> str:
    equal = f"{_compared(cls, 'self')} == {_compared(cls, 'other')}"
    return f"def __eq__(self, other): return {equal} if other.__class__ is self.__class__ else NotImplemented"


def _hash(cls: Any, _scope: dict[str, Any]) -> str:
    return f"def __hash__(self): return hash({_compared(cls, 'self')})"


def _compared(cls: Any, whose: str) -> str:
    return f"({''.join(f'{whose}.{each.name},' for each in dataclasses.fields(cls) if each.compare)})"


def _no_init(_self: object) -> None:
    """Stands in while the slots are made: Python 3.14.1 fails there unless ``__init__`` is written in Python."""


def _refuse(_self: object, name: str, _value: object = None) -> NoReturn:
    raise dataclasses.FrozenInstanceError(f"cannot change field {name!r}")


def _reduce(self: Any) -> tuple[type, tuple[Any, ...]]:
    """``copy`` and ``pickle`` cannot assign to the fields of a frozen instance."""
    return type(self), tuple(getattr(self, each.name) for each in dataclasses.fields(self))


if TYPE_CHECKING:
    from dataclasses import dataclass as dataclass
else:

    def dataclass(*, slots, frozen=False, eq=True):
        """The standard decorator, for classes with slots whose fields are all ordinary arguments of ``__init__``."""

        def decorate(plain):
            plain.__doc__ = plain.__doc__ or plain.__name__  # else it is made from a signature, which is slow
            if "__init__" not in vars(plain):
                plain.__init__ = _no_init
            cls = dataclasses.dataclass(plain, init=False, repr=False, eq=False, slots=True)
            fields = dataclasses.fields(cls)
            if not slots or any(not each.init or each.kw_only or each.hash is not None for each in fields):
                raise TypeError(f"{cls.__name__} needs dataclasses.dataclass")
            sources = {"__init__": _init, "__repr__": _repr, **({"__eq__": _eq} if eq else {})}
            for name, source in sources.items():
                if vars(cls).get(name, _no_init) is _no_init:
                    setattr(cls, name, _Deferred(cls, name, source))
            if eq and vars(cls).get("__hash__") is None:
                cls.__hash__ = _Deferred(cls, "__hash__", _hash) if frozen else None
            if frozen:
                cls.__setattr__ = cls.__delattr__ = _refuse
                cls.__reduce__ = _reduce
            return cls

        return decorate
