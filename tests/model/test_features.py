"""The table of features, and how a client learns them from stores of each release."""

import pytest

from flaredb.model.features import STORE_VERSION, VERSIONS, Feature, Features
from flaredb.txn.answers import GetAnswer
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.txn_client import _decode_get as decode_get
from flaredb.wire.txn_replies import encode_get

OF_0_3 = {"BASE", "RAW_BOUNDS", "ROUNDED_IDS", "EXPIRING_VERSIONS", "SINGLE_GETS", "COMMIT_WATCHES", "WATCHED_MERGES"}
OF_0_4 = OF_0_3 | {"COUNTS", "RANGE_LOCKS", "POLICIES"}


def names(features):
    return {feature.name for feature in Feature if features.has(feature)}


@pytest.mark.parametrize(
    ("version", "expected"),
    [
        ("", {"BASE"}),
        ("six", {"BASE"}),
        ("6.5.0", {"BASE"}),
        ("6.5.1", OF_0_3),
        ("v6.5.1+dirty", OF_0_3),
        ("6.5.2", OF_0_4),
    ],
)
def test_released_versions_keep_their_features(version, expected):
    assert names(Features(version)) == expected


@pytest.mark.parametrize("version", [STORE_VERSION, "6.5.10", "6.10.0"])
def test_this_version_and_later_ones_have_every_feature(version):
    assert names(Features(version)) == set(Feature.__members__)


def test_each_version_has_the_features_of_those_before_it_and_more():
    newest = [version.newest for version in VERSIONS.values()]
    assert newest == sorted(set(newest))
    assert not any(Features(version.number).has(version.newest + 1) for version in VERSIONS.values())


def test_features_go_when_a_store_goes_back():
    features = Features(STORE_VERSION)
    features.learn("6.5.0")
    assert names(features) == {"BASE"}


@pytest.mark.parametrize(("version", "can_expire"), [("6.5.0", False), ("6.5.1", True), ("6.5.7", True)])
def test_the_answer_has_the_version_and_the_flag_that_clients_of_0_3_read(version, can_expire):
    data = encode_get(GetAnswer(cluster_version=version))
    assert decode_get(data) == GetAnswer(cluster_version=version)
    assert pb.GetResponse.FromString(data).can_expire == can_expire


def test_the_flag_of_a_store_of_0_3_stands_for_its_version():
    data = pb.GetResponse(not_found=True, can_expire=True).SerializeToString()
    assert decode_get(data) == GetAnswer(cluster_version="6.5.1")
