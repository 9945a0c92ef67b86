"""Recognises, by user agent, clients whose scans lose rows on a region error.

The Rust client on tonic 0.10, which is also inside the official Python wheel, treats a RawScan response with a region
error as an empty range and continues; on a gRPC status it raises an error instead. Later Rust clients, Go, Java, and
clients on gRPC's own libraries for Python and C++ read the region error (wire facts 3.5, DANGER). Unknown clients are
assumed to lose rows.
"""

import re

_TONIC = re.compile(r"(?:^|\s)tonic/(\d+)\.(\d+)")
_TONIC_THAT_READS_REGION_ERRORS = (0, 11)
_GRPC_LIBRARY = re.compile(r"(?:^|\s)grpc-(?:go|java|python|c\+\+)")


def scan_loses_rows(user_agent: str) -> bool:
    """True if this client may read a region error in a RawScan response as "no rows"."""
    tonic = _TONIC.search(user_agent)
    if tonic:
        return (int(tonic[1]), int(tonic[2])) < _TONIC_THAT_READS_REGION_ERRORS
    return _GRPC_LIBRARY.search(user_agent) is None


def learns_bounds_from_errors(user_agent: str) -> bool:
    """True if this client goes on with the regions in an EpochNotMatch. Others ask PD again."""
    return "grpc-go" in user_agent or "grpc-java" in user_agent
