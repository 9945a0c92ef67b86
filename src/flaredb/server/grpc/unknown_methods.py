"""Error texts for methods without a route: what is missing, and what works instead."""

from __future__ import annotations

from flaredb.model.errors import IS_PD

_INSTEAD = {
    "import_sstpb": "FlareDB imports no SST files; use batch puts, `flaredb kv import` or `flaredb backup restore`",
    "backup": "tikv-br does not work with FlareDB; use `flaredb backup`",
    "logbackup": "FlareDB has no log backups; use `flaredb backup`",
    "cdcpb": "FlareDB has no change feeds for TiCDC or TiKV-CDC; use `flaredb kv watch`, or watch() of its client",
    "debugpb": "tikv-ctl does not work with FlareDB; use `flaredb ctl` and `flaredb disk`",
    "diagnosticspb": "use `flaredb doctor`, and the metrics on the status port",
    "deadlock": "FlareDB's stores detect deadlocks among themselves",
    "resource_manager": "FlareDB has no resource groups; clients work without them",
    "tsopb": "PD itself gives timestamps, by pdpb.PD/Tso",
    "etcdserverpb": "FlareDB's PD contains no etcd; run an etcd of your own for leases, watches and elections",
    "pdpb": "if this is the address of a store, give the client that of PD",
    "tikvpb": f"{IS_PD}, ask it for those of the stores",
}
"""By protobuf package."""

_OTHERWISE = "stores serve raw calls and transactions (tikvpb.Tikv), and PD serves pdpb.PD"
_PATH_BYTES_MAX = 200


def unknown_method_text(path: bytes) -> str:
    """The text of the status UNIMPLEMENTED."""
    name = repr(path[:_PATH_BYTES_MAX])[2:-1]
    instead = _INSTEAD.get(name.lstrip("/").partition(".")[0], _OTHERWISE)
    return f"Method not found! {name} is not served here: {instead}. See docs/compatibility.md"
