"""A record's JSON without the checks of a write, to tell its size, or whether a function has changed it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from flaredb.values.formats import to_builtin
from flaredb.values.models import is_model, model_of


def quick_encoder(kind: Any) -> Callable[[Any], bytes]:
    """What encodes the records of a class. It may raise anything for one that cannot be written."""
    return model_of(kind)._dump if is_model(kind) else msgspec.json.Encoder(enc_hook=to_builtin).encode
