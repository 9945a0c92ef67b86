"""Tells the user of a command that failed after an order to PD how to find out what became of that order."""

from flaredb.model.errors import FlareDBError
from flaredb.model.pd_errors import OUTCOME_UNKNOWN
from flaredb.status.pd_http import PdRefused, PdUnreachable

_SHOWN_BY = {
    "/store": "store",
    "/machines": "machine",
    "/members": "member",
    "/leader": "member",
    "/operators": "operator show, and operator history",
    "/scheduler": "scheduler",
    "/config": "config",
    "/rights": "rights",
    "/client-limits": "client",
    "/holds": "hold",
}
"""The command that shows the result of an order, by the beginning of the order's path."""


def add_outcome(error: FlareDBError, order: str) -> None:
    """Complete an error of PD. ``order`` is the path of an order that the command has given, or may have given."""
    if not isinstance(error, PdRefused | PdUnreachable):
        return
    command = next((command for path, command in _SHOWN_BY.items() if order.startswith(path)), "")
    if command == "store" and order.endswith("/limit"):
        command = "store limit"
    doubt = "" if OUTCOME_UNKNOWN in str(error) else "; the command may have taken effect before that"
    advice = f"; check with flaredb ctl {command}" if command else ""
    error.args = (f"{error}{doubt}{advice}",)
