"""A restore writes transactional rows without latches: nothing may be decided on the rows that it is replacing."""

import pytest

from flaredb.model.commands import PUT, TXN_LATEST, TxnDelete, Write
from flaredb.model.errors import ServerIsBusy
from flaredb.txn import rows
from flaredb.txn.commands import CollectGarbage
from flaredb.txn.doubts import InDoubt

from .rig import KEY, OTHER, Rig, commit, prewrite, write


@pytest.mark.parametrize("evidence", ["record", "lock"])
def test_removing_evidence_does_not_remove_the_restored_value(evidence):
    rig = Rig()
    rig.put(KEY)
    start_ts, deletion = rig.take_ts(), TxnDelete(b"", b"", is_guarded=True)
    if evidence == "lock":
        rig.do(prewrite(start_ts, KEY))
        assert isinstance(rig.do(deletion), InDoubt)
    assert rig.do(deletion) is None
    ts = rig.take_ts()
    row = rows.encode_version(rows.PUT, 2, 1, ts, b"restored")
    removal = commit(start_ts, ts, KEY) if evidence == "lock" else write(CollectGarbage(ts, [KEY]))
    commands = Write([(PUT, TXN_LATEST, rows.encode_key(KEY), row)], 50), removal, prewrite(ts, OTHER)
    restored, removed, other = map(rig.answered, [*map(rig.ask, commands)])
    assert (restored, other.errors) == (None, [])
    if isinstance(removed, ServerIsBusy):
        assert not isinstance(rig.do(removal), Exception)
    assert rig.read() == b"restored"
