"""``flaredb ctl member``: PD's members, who joins and leaves, and which of them leads."""

from urllib.parse import quote

import click

from flaredb.cli.grammar import CommonGroup, Session, pass_session
from flaredb.cli.output import Column, Facts, Table
from flaredb.status.pd_answers import (
    decode_member,
)


@click.group(cls=CommonGroup, short_help="the members of PD: show, add, delete, leader")
def member() -> None:
    """The members of PD, who joins and leaves, and which of them leads."""


@member.command("show")
@pass_session
def show(session: Session) -> None:
    """All members, whether they are healthy, and which of them leads."""
    answer = session.pd.members()
    states = {item.id: item.state for item in session.pd.health()}
    table = Table(
        [Column("id", True), Column("name"), Column("address"), Column("version"), Column("health"), Column("leads")]
    )
    has_labels = any(item.labels for item in answer.all)
    if has_labels:
        table.columns = [*table.columns, Column("labels", may_wrap=True)]
    for item in answer.all:
        table.rows.append(
            [
                str(item.id),
                item.name,
                ",".join(item.client_urls) or "not started",
                item.version,
                states.get(item.id, "unwell"),
                "yes" if item.id == answer.leader_id else "",
                *([",".join(f"{key}={value}" for key, value in item.labels)] if has_labels else []),
            ]
        )
    session.show(answer.raw, table)


@member.command("add")
@click.argument("peer_url", metavar="PEER-URL")
@pass_session
def add(session: Session, peer_url: str) -> None:
    """Announce a member before it starts. `flaredb pd --join` does so by itself."""
    answer = decode_member(session.pd.post("/members", {"peer_url": peer_url}))
    session.show(answer.raw, f"member {answer.id} was added: start it with --join and --peer-urls {peer_url}")


@member.command("delete")
@click.argument("kind", type=click.Choice(("name", "id")))
@click.argument("value", metavar="NAME|ID")
@click.option("--yes", is_flag=True, help="remove it even if the cluster then survives fewer failures")
@pass_session
def delete(session: Session, kind: str, value: str, yes: bool) -> None:
    """Remove a member for good, such as one whose disk is lost. It stops by itself if it runs."""
    from flaredb.cli.ctl.removals import confirm_member_removal

    if not yes:
        confirm_member_removal(session.pd, kind, value)
    session.say(session.pd.delete(f"/members/{kind}/{quote(value, safe='')}"))


@member.command("leader_priority")
@click.argument("name")
@click.argument("priority", type=int)
@pass_session
def leader_priority(session: Session, name: str, priority: int) -> None:
    """Prefer a member as leader. The running member with the highest priority leads; the default is 0."""
    session.say(session.pd.post(f"/members/name/{quote(name, safe='')}", {"leader-priority": priority}))


@member.group("leader", cls=CommonGroup, short_help="which member leads: show, resign, transfer")
def leader() -> None:
    """Show or change the leader of PD."""


@leader.command("show")
@pass_session
def show_leader(session: Session) -> None:
    """The member that leads."""
    answer = session.pd.leader()
    pairs = [("name", answer.name), ("id", str(answer.id)), ("address", ",".join(answer.client_urls))]
    session.show(answer.raw, Facts(pairs))


@leader.command("resign")
@pass_session
def resign(session: Session) -> None:
    """Let any other member lead."""
    session.say(session.pd.post("/leader/resign"))


@leader.command("transfer")
@click.argument("name")
@pass_session
def transfer(session: Session, name: str) -> None:
    """Let this member lead."""
    session.say(session.pd.post(f"/leader/transfer/{quote(name, safe='')}"))
