"""Only a store that was removed is marked as such, because the mark invites deleting its data."""

import pytest

from flaredb import __version__
from flaredb.cli.serving import serve
from flaredb.local.supervisor import is_removed
from flaredb.model.cluster import StoreProcess, StoreState
from flaredb.model.pd_errors import PdStoreTombstone
from flaredb.pd.cluster.messages import PdError, PdErrorKind, PutStore
from tests.pd.helpers import store
from tests.pd.rig import Rig


@pytest.mark.parametrize("state", [StoreState.UP, StoreState.TOMBSTONE])
def test_a_store_that_is_only_too_old_is_started_again(tmp_path, state):
    rig = Rig(())
    rig.store(1, state=state)
    with pytest.raises(PdError) as refusal:
        rig.stores.put(PutStore(store(1), StoreProcess(1, 1, "0.10.0" if state == StoreState.UP else __version__)), 0)
    assert refusal.value.kind is PdErrorKind.STORE_TOMBSTONE

    def run(_settings):
        raise PdStoreTombstone(str(refusal.value))

    with pytest.raises(PdStoreTombstone):
        serve(run, None, str(tmp_path), lambda *_: "")
    assert is_removed(str(tmp_path)) == (state == StoreState.TOMBSTONE)
