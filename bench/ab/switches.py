"""Applies the simulator's switches to real servers and clients, which have none of their own."""

from collections.abc import Collection
from pathlib import Path
from typing import Any

import flaredb
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.txn.performer import TxnPerformer
from flaredb.server.store import node
from flaredb.sim.optimisations import OPTIMISATIONS, switch_client, switch_store
from flaredb.store.store import Store

_HOOK = """\
try:
    from bench.ab.switches import switch_process

    switch_process({off!r})
except Exception as error:  # Python would print it and go on, with everything on
    raise SystemExit(f"cannot switch optimisations off: {{error!r}}")
"""


def source_without(off: Collection[str], directory: Path) -> Path:
    """Make a new directory for PYTHONPATH. A process that has it there runs this version without ``off``."""
    directory.mkdir()
    (directory / "flaredb").symlink_to(Path(flaredb.__file__).resolve().parent)
    (directory / "bench").symlink_to(Path(__file__).resolve().parents[1])
    (directory / "sitecustomize.py").write_text(_HOOK.format(off=sorted(off)))
    return directory


def switch_process(off: Collection[str]) -> None:
    """Switch them off for good, in the stores and clients that this process will make."""
    is_on = {name: name not in off for name in OPTIMISATIONS}
    init_core, init_performer = TxnCore.__init__, TxnPerformer.__init__

    def new_core(core: TxnCore, *arguments: Any) -> None:
        init_core(core, *arguments)
        switch_client(core, is_on)

    def new_performer(performer: TxnPerformer, *arguments: Any) -> None:
        init_performer(performer, *arguments)
        switch_client(performer._core, is_on)  # again, because the core has just got its latches

    patches = [switch.patch for name, switch in OPTIMISATIONS.items() if switch.patch and not is_on[name]]
    patches += [(TxnCore, "__init__", new_core), (TxnPerformer, "__init__", new_performer)]
    patches += [(node, "Store", lambda config, *arguments: Store(switch_store(config, is_on), *arguments))]
    for patch in patches:
        setattr(*patch)
