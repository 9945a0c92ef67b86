"""``flaredb ctl config``: Show and change the settings of a running PD."""

from typing import Any

import click

from flaredb.cli import completion
from flaredb.cli.grammar import CommonGroup, Session, pass_session
from flaredb.cli.output import Column, Table
from flaredb.cli.terminal import echo

SECTIONS = {"schedule": "/config/schedule", "replication": "/config/replicate"}

NAME_LISTS = ("leader-zones", "location-labels")
"""Settings whose values stay text: some clouds name their zones 1, 2 and 3."""


@click.group(cls=CommonGroup, short_help="settings: show, set")
def config() -> None:
    """Show and change the settings of a running PD."""


@config.command("show")
@click.argument("section", type=click.Choice(["all", *SECTIONS]), default="all")
@pass_session
def show_config(session: Session, section: str) -> None:
    """The settings in force: all, or those of one section."""
    if section == "all":
        answer = session.pd.get("/config")
        sections = {name: answer.get(name, {}) for name in SECTIONS}
    else:
        answer = session.pd.get(SECTIONS[section])
        sections = {section: answer}
    table = Table([Column("section"), Column("setting"), Column("value", may_wrap=True)])
    for name, settings in sections.items():
        table.rows += [[name, setting, _text(value)] for setting, value in sorted(settings.items())]
    session.show(answer, table)


@config.command("set")
@click.argument("name", shell_complete=completion.settings)
@click.argument("value")
@pass_session
def set_config(session: Session, name: str, value: str) -> None:
    """Change a setting, such as region-schedule-limit 8. The change survives a restart."""
    session.say(session.pd.post("/config", {name: value if name.endswith(NAME_LISTS) else _number_or_text(value)}))
    if name.replace("_", "-").endswith("backup-window") and set(value) & set("123456789"):
        if not session.pd.get(SECTIONS["schedule"]).get("backup-place"):
            echo("flaredb: warning: the continuous backup begins only once backup-place is set", err=True)


def _number_or_text(value: str) -> Any:
    """Convert a value to a number if possible, as pd-ctl does."""
    for kind in (int, float):
        try:
            number = kind(value)
        except ValueError:
            continue
        return number if number == number and abs(number) != float("inf") else value
    return value


def _text(value: Any) -> str:
    if isinstance(value, str | int | float) and not isinstance(value, bool):
        return str(value)
    import json

    return json.dumps(value)
