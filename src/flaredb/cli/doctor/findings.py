"""Findings of ``flaredb doctor``, each with advice."""

from dataclasses import dataclass
from enum import IntEnum


class Severity(IntEnum):
    """Severity of a finding; the highest one is the exit status."""

    OK = 0
    WARNING = 1
    """It works, but will cause trouble sooner or later."""

    PROBLEM = 2
    """Something does not work, or data is at risk."""


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check. ``fix`` says what to do, "" if nothing needs to be done."""

    check: str
    severity: Severity
    what: str
    fix: str = ""


def ok(check: str, what: str, advice: str = "") -> Finding:
    """A finding without a problem. ``advice`` does not change the exit status."""
    return Finding(check, Severity.OK, what, advice)


def warning(check: str, what: str, fix: str) -> Finding:
    """A finding that will cause trouble sooner or later."""
    return Finding(check, Severity.WARNING, what, fix)


def problem(check: str, what: str, fix: str) -> Finding:
    """A finding that must be fixed."""
    return Finding(check, Severity.PROBLEM, what, fix)


def worst(findings: list[Finding]) -> Severity:
    """The highest severity; OK if there are no findings."""
    return max((finding.severity for finding in findings), default=Severity.OK)
