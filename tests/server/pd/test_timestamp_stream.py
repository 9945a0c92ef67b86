"""What PD sends with a timestamp."""

from flaredb.pd.cluster.messages import Timestamps
from flaredb.server.pd.timestamp_stream import put_timestamp
from flaredb.wire.pb import pdpb_pb2


def test_timestamps_make_the_fencing_tokens_of_0_11_follow_the_clock():
    put_timestamp(message := pdpb_pb2.Timestamp(), Timestamps(1, 0, 1))
    assert message.is_restored
