"""What the doctor says of certificates."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from flaredb.cli.doctor.certificates import examine_files
from flaredb.cli.doctor.findings import Severity, worst
from flaredb.cli.doctor.judge_certificates import judge_certificate, judge_refusal, names_host
from flaredb.security.certificates import CertificateFacts
from flaredb.security.tls import TlsFiles
from tests.server.tls_rig import foreign, own

NOW = datetime(2030, 6, 1, tzinfo=UTC)
OK, WARNING, PROBLEM = Severity


def facts(*hosts: str, starts_in: int = -100, ends_in: int = 100) -> CertificateFacts:
    return CertificateFacts(
        "store-1", hosts, False, True, NOW + timedelta(days=starts_in), NOW + timedelta(days=ends_in)
    )


CASES = [
    ("all is well", facts("h1"), ["h1"], OK, "valid until 2030-09-09"),
    ("soon over", facts("h1", ends_in=7), ["h1"], WARNING, "expires on 2030-06-08, in 7 days"),
    ("over", facts("h1", ends_in=-1), ["h1"], PROBLEM, "expired on 2030-05-31"),
    ("a clock that is behind", facts("h1", starts_in=1), ["h1"], PROBLEM, "the clock is behind"),
    ("another host", facts("h1", "10.0.0.1"), ["h1", "10.0.0.2"], PROBLEM, "is for h1, 10.0.0.1, not for 10.0.0.2"),
]


@pytest.mark.parametrize(("case", "shown", "hosts", "severity", "words"), CASES, ids=[row[0] for row in CASES])
def test_judging(case: str, shown: CertificateFacts, hosts: list[str], severity: Severity, words: str) -> None:
    found = judge_certificate("node.crt", shown, NOW, hosts)
    assert found.severity == severity
    assert words in found.what


def test_wildcards_stand_for_one_label() -> None:
    assert names_host(["*.example.org"], "H1.example.org")
    assert not names_host(["*.example.org"], "a.h1.example.org")
    assert not names_host([], "h1")


def test_refusals_are_explained() -> None:
    assert "one of the two clocks is wrong" in judge_refusal("PD", "SSLV3_ALERT_CERTIFICATE_EXPIRED").what
    assert "does not know the CA" in judge_refusal("PD", "TLSV1_ALERT_UNKNOWN_CA").what


def files(directory: Path, name: str) -> TlsFiles:
    return TlsFiles(str(own() / "ca.crt"), str(directory / f"{name}.crt"), str(directory / f"{name}.key"))


def test_files() -> None:
    assert worst(list(examine_files(files(own(), "node"), ["127.0.0.1", "localhost"]))) == OK
    assert worst(list(examine_files(files(own(), "client.expired"), []))) == PROBLEM
    strangers = list(examine_files(files(foreign(), "node"), []))
    assert [finding.severity for finding in strangers] == [OK, WARNING]
    missing = list(examine_files(files(own(), "missing"), []))
    assert [finding.severity for finding in missing] == [PROBLEM]


@pytest.mark.parametrize(("mode", "severity"), [(0o600, OK), (0o440, OK), (0o640, PROBLEM), (0o444, PROBLEM)])
def test_who_may_read_a_key(tmp_path, mode, severity):
    for name in ("node.crt", "node.key"):
        (tmp_path / name).write_bytes((own() / name).read_bytes())
    (tmp_path / "node.key").chmod(mode)
    assert worst(list(examine_files(files(tmp_path, "node"), []))) == severity
