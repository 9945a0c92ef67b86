"""Which right each method of pdpb.PD needs. A method that is not listed is for stores and operators."""

from dataclasses import replace

from flaredb.security.rights import Right
from flaredb.server.grpc.call import Route

CLIENT_METHODS = frozenset(
    {
        "AdvanceGCSafePoint",
        "AdvanceTxnSafePoint",
        "BatchScanRegions",
        "DeleteGCBarrier",
        "GetAllStores",
        "GetClusterConfig",
        "GetClusterInfo",
        "GetGCSafePoint",
        "GetGCState",
        "GetMembers",
        "GetMinTS",
        "GetOperator",
        "GetPrevRegion",
        "GetRegion",
        "GetRegionByID",
        "GetStore",
        "IsBootstrapped",
        "IsSnapshotRecovering",
        "QueryRegion",
        "ScanRegions",
        "SetGCBarrier",
        "Tso",
        "UpdateGCSafePoint",
        "UpdateServiceGCSafePoint",
    }
)
STORE_METHODS = frozenset(
    {
        "AllocID",
        "AskBatchSplit",
        "Bootstrap",
        "PutStore",
        "RegionHeartbeat",
        "ReportBatchSplit",
        "StoreHeartbeat",
    }
)
OPERATOR_METHODS = frozenset({"PutClusterConfig", "ScatterRegion", "SplitAndScatterRegions", "SplitRegions"})


def with_right(route: Route, name: str) -> Route:
    """The route of the method ``name`` with the right that it needs."""
    if name in CLIENT_METHODS:
        return route
    # Members of PD pass on the calls of stores.
    return replace(route, needed=Right.STORE | Right.PD if name in STORE_METHODS else Right.OPERATOR)
