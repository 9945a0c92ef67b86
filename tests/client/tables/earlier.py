"""Makes tables that only releases before 0.12 could write. tests/releases/lenient.py has real ones."""

from contextlib import contextmanager

import pytest

from flaredb.client.tables.declaration import Declaration


@contextmanager
def any_types_and_zones():
    """Lets a class write a field with another type or name, or the other kind of datetime."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Declaration, "check_types", lambda *_: None)
        patch.setattr(Declaration, "unknown_zones", lambda *_: [])
        yield
