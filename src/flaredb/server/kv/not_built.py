"""Error texts for calls that this server does not serve: what is missing, and what works instead."""

_RAW = "raw calls (RawGet, RawPut, RawDelete, RawScan, RawCompareAndSwap ...) work: use the raw client"
_TRANSACTIONAL = "{name} is not built; transactions work without it: do not use pipelined transactions or flashbacks"
_PUSH_DOWN = f"{{name}} is not built: no computation is pushed down to stores; read the data by {_RAW}"
_BETWEEN_STORES = (
    "{name} is not served here: stores talk to each other on their peer address in a protocol of their own, "
    "so they cannot share a cluster with stores of another make"
)

_TEXTS = {
    "KvGC": "KvGC is not built, as in TiKV: raise the GC safe point at PD instead",
    "ReadIndex": "ReadIndex is not built; RawGet with replica_read set reads consistently from any replica",
    "KvImport": "KvImport is not built, as in TiKV: write in transactions, or use `flaredb kv import`",
    "Compact": "Compact is not built; the store compacts by itself",
}
_TEXTS |= dict.fromkeys(("Raft", "BatchRaft", "Snapshot", "TabletSnapshot"), _BETWEEN_STORES)
_TEXTS |= dict.fromkeys(("Coprocessor", "CoprocessorStream", "BatchCoprocessor", "DelegateCoprocessor"), _PUSH_DOWN)


def not_built_text(name: str) -> str:
    """Return the text for a method name. Methods that are not listed belong to transactions."""
    return _TEXTS.get(name, _TRANSACTIONAL).format(name=name)
