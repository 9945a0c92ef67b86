"""The ready file: tells the process that started a server that it is serving, and its addresses."""

import json
import os
from pathlib import Path


def write_ready_file(
    path: str, *, address: str, status_address: str = "", peer_address: str = "", store_id: int = 0
) -> None:
    """Write the process id and the bound addresses. Does nothing if ``path`` is empty.

    Post: the file appears atomically.
    """
    if not path:
        return
    facts = {
        "pid": os.getpid(),
        "address": address,
        "status_address": status_address,
        "peer_address": peer_address,
        "store_id": store_id,
    }
    unfinished = Path(f"{path}.{os.getpid()}.tmp")
    unfinished.write_text(json.dumps(facts) + "\n", encoding="utf-8")
    unfinished.replace(path)
