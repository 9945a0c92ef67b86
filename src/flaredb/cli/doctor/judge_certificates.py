"""Judges certificates: what expires, which hosts are missing, whose clock is wrong. Pure."""

from collections.abc import Collection
from datetime import datetime, timedelta

from flaredb.cli.doctor.findings import Finding, ok, problem, warning
from flaredb.security.certificates import CertificateFacts

SOON = timedelta(days=30)
MAKE_NODE = "make a new one with all its hosts: flaredb cert create-node HOST... --overwrite"
COMPARE_CLOCKS = "compare `date` on both machines, and keep the clocks synchronised with NTP"


def judge_certificate(
    name: str, facts: CertificateFacts, now: datetime, hosts: Collection[str] = (), fix: str = MAKE_NODE
) -> Finding:
    """Judge a certificate that must name ``hosts``. ``name`` says whose it is, ``fix`` how to make a new one."""
    until = facts.valid_until.date().isoformat()
    if now < facts.valid_from:
        return problem(
            "tls",
            f"{name} is valid from {facts.valid_from:%Y-%m-%d %H:%M} UTC, but this machine's clock says "
            f"{now:%Y-%m-%d %H:%M}: the clock is behind, or that of the machine that made the certificate was ahead",
            COMPARE_CLOCKS,
        )
    if now > facts.valid_until:
        return problem("tls", f"{name} expired on {until}: others refuse it", fix)
    missing = [host for host in hosts if not names_host(facts.alternative_names, host)]
    if missing:
        known = ", ".join(facts.alternative_names) or "no host"
        return problem(
            "tls", f"{name} is for {known}, not for {', '.join(missing)}: nobody can connect to that address", fix
        )
    if now + SOON > facts.valid_until:
        return warning("tls", f"{name} expires on {until}, in {(facts.valid_until - now).days} days", fix)
    return ok("tls", f"{name} is valid until {until}")


def judge_refusal(place: str, reason: str) -> Finding:
    """Judge a process that refuses a certificate which is valid by this machine's clock.

    ``reason`` is OpenSSL's name of the error.
    """
    if "EXPIRED" in reason or "BAD_CERTIFICATE" in reason:
        return problem(
            "tls",
            f"{place} finds this certificate expired or not valid yet, although it is valid by this machine's clock: "
            "one of the two clocks is wrong",
            COMPARE_CLOCKS,
        )
    if "UNKNOWN_CA" in reason:
        return problem(
            "tls", f"{place} does not know the CA of this certificate", "give both the same ca.crt, with both CAs in it"
        )
    return problem("tls", f"{place} refuses the connection: {reason}", "see its log for the reason")


def names_host(names: Collection[str], host: str) -> bool:
    """True if a certificate with these alternative names is valid for ``host``. A wildcard stands for one label."""
    host = host.lower()
    known = {name.lower() for name in names}
    return host in known or f"*.{host.partition('.')[2]}" in known
