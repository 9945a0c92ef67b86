"""The table of features, and how a client learns them from stores of each release."""

from importlib import import_module
from random import Random

import pytest

from flaredb.model.cluster import StoreProcess
from flaredb.model.features import STORE_VERSION, VERSIONS, Feature, Features, Sign
from flaredb.txn.answers import GetAnswer
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.pd_members import MemberRecord
from flaredb.wire.peers.member_tokens import new_member_token
from flaredb.wire.peers.peer_stream import Hello
from flaredb.wire.txn_client import _decode_get as decode_get
from flaredb.wire.txn_replies import encode_get

OF_0_3 = {"BASE", "RAW_BOUNDS", "ROUNDED_IDS", "EXPIRING_VERSIONS", "SINGLE_GETS", "COMMIT_WATCHES", "WATCHED_MERGES"}
OF_0_4 = OF_0_3 | {"COUNTS", "RANGE_LOCKS", "POLICIES"}
OF_0_5 = OF_0_4 | {"FRAGMENTS", "LOGGED_RANGES", "CONDITIONAL_WRITES"}


def rows(sign):
    return [feature for feature in Feature if feature.sign is sign]


def names(features):
    return {feature.name for feature in rows(Sign.CLUSTER_VERSION) if features.has(feature)}


@pytest.mark.parametrize(
    ("version", "expected"),
    [
        ("", {"BASE"}),
        ("six", {"BASE"}),
        ("6.5.0", {"BASE"}),
        ("6.5.1", OF_0_3),
        ("v6.5.1+dirty", OF_0_3),
        ("6.5.2", OF_0_4),
        ("6.5.3", OF_0_5),
    ],
)
def test_released_versions_keep_their_features(version, expected):
    assert names(Features(version)) == expected


@pytest.mark.parametrize("version", [STORE_VERSION, "6.5.10", "6.10.0"])
def test_this_version_and_later_ones_have_every_feature(version):
    assert names(Features(version)) == {feature.name for feature in rows(Sign.CLUSTER_VERSION)}


def test_a_release_has_a_version_of_its_own_if_it_adds_a_feature_that_needs_one():
    assert list(VERSIONS) == sorted({feature.release for feature in rows(Sign.CLUSTER_VERSION)})
    assert list(VERSIONS.values()) == sorted(set(VERSIONS.values()))


def test_the_rows_are_in_the_order_of_their_releases():
    assert list(Feature) == sorted(Feature, key=lambda feature: feature.release)


def test_the_fields_in_the_table_exist():
    for feature in rows(Sign.FIELD):
        package, message, field = feature.mark.split(".")
        assert hasattr(getattr(import_module(f"flaredb.wire.pb.{package}_pb2"), message)(), field), feature


@pytest.mark.parametrize(
    ("token", "release"),
    [(0, "0.2"), (2 << 61, "0.2"), ((2 << 61) + 1, "0.4"), (3 << 61, "0.4"), ((3 << 61) + 1, "0.5")],
)
def test_released_members_of_pd_are_recognised(token, release):
    assert str(MemberRecord(1, token=token).release) == release
    assert str(Hello(1, 1, 2, process=StoreProcess(1, token)).member_release) == release


def test_a_member_of_this_release_shows_all_its_features():
    assert all(map(MemberRecord(1, token=new_member_token(Random(1))).release.has, rows(Sign.MEMBER_RELEASE)))


def test_a_version_is_not_asked_for_what_it_cannot_show():
    with pytest.raises(AssertionError, match="PD_RIGHTS"):
        Features(STORE_VERSION).has(Feature.PD_RIGHTS)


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
