"""Advice for the operator after a server process ended because of its disk."""

from flaredb.model.exits import EXIT_ENGINE_FAILED, EXIT_STATE_CORRUPT


def store_advice(exit_status: int, reason: str) -> str:
    """Return what to do after a store ended with this status; empty if the reason says enough."""
    if exit_status == EXIT_STATE_CORRUPT:
        return (
            "Keep this directory, and start the process again: the store is replaced as soon as the other stores are "
            "known to have all its data. If it exits again, see flaredb status, and docs/recovery.md, Files are damaged"
        )
    return _after_failure(reason) if exit_status == EXIT_ENGINE_FAILED else ""


def pd_advice(exit_status: int, reason: str) -> str:
    """Return what to do after PD ended with this status; empty if the reason says enough."""
    if exit_status == EXIT_STATE_CORRUPT:
        return (
            "Do not serve from this directory. Keep it for inspection. If a majority of PD's members is left, remove "
            "this one (flaredb ctl member delete) and let a new one --join. Otherwise start PD on its latest backup; "
            "until then the stores serve the clients that know their regions"
        )
    return _after_failure(reason) if exit_status == EXIT_ENGINE_FAILED else ""


def _after_failure(reason: str) -> str:
    if "Too many open files" in reason:
        cure = "Let the process open more files (ulimit -n, LimitNOFILE= in a systemd unit)"
    else:
        cure = "Make room on the disk, or repair it"
    return f"{cure}, and start the process again: it continues with its existing data"
