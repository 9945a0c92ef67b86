"""SplitRegion: decodes the request to a command, and encodes the response."""

from collections.abc import Sequence

from flaredb.model.commands import Split
from flaredb.model.errors import RegionError
from flaredb.model.keys import encode_memcomparable
from flaredb.model.region import Region
from flaredb.wire.convert import region_to_pb
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.replies import encode_region_error


def read_split(data: bytes) -> tuple[bytes, Split, bool]:
    """The encoded context of a SplitRegionRequest, its command with sorted, distinct keys, and whether they are raw.

    Keys that are not raw get the memcomparable encoding, which transactional clients use for theirs (wire facts 3.7).
    The store checks whether the region can be split at the keys. Errors: DecodeError.
    """
    request = pb.SplitRegionRequest.FromString(data)
    keys = list(request.split_keys) or [request.split_key]
    if not request.is_raw_kv:
        keys = [encode_memcomparable(key) if key else key for key in keys]
    conf_ver = request.context.region_epoch.conf_ver
    return request.context.SerializeToString(), Split(tuple(sorted(set(keys))), conf_ver), request.is_raw_kv


def encode_split_result(result: Sequence[Region] | RegionError, is_raw: bool) -> bytes:
    """SplitRegionResponse with all regions in key order. ``left`` and ``right`` are set if there are exactly two."""
    if isinstance(result, RegionError):
        return encode_region_error(result, for_txn=not is_raw)
    response = pb.SplitRegionResponse(regions=[region_to_pb(region) for region in result])
    if len(result) == 2:
        response.left.CopyFrom(response.regions[0])
        response.right.CopyFrom(response.regions[1])
    return response.SerializeToString()
