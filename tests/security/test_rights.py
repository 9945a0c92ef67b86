"""What the owner of a certificate may do, with and without lists of names."""

import pytest

from flaredb.security.rights import AllowLists, Owner, Right

APP = Owner("app", ("app.example",))
OPERATOR = Owner("operator")
STORE = Owner("store-1", ("10.0.0.1", "localhost"), may_serve=True)
PD = Owner("pd-1", ("10.0.0.9",), may_serve=True)

NAMED = AllowLists(client_common_names=["app"], stores=["10.0.0.1"], pd=["pd-1"], operators=["root"])

CASES = [
    ("a client", AllowLists(), APP, Right.CLIENT),
    ("an operator", AllowLists(), OPERATOR, Right.CLIENT | Right.OPERATOR),
    ("a server", AllowLists(), STORE, Right.ALL),
    ("a named client", NAMED, APP, Right.CLIENT),
    ("a client that is not named", NAMED, OPERATOR, Right.NONE),
    ("a named operator", NAMED, Owner("root"), Right.CLIENT | Right.OPERATOR),
    ("a store by its address", NAMED, STORE, Right.CLIENT | Right.STORE),
    ("PD by its name", NAMED, PD, Right.CLIENT | Right.PD | Right.OPERATOR),
    ("names are compared as a whole", NAMED, Owner("app2", ("10.0.0.11",), may_serve=True), Right.NONE),
    ("alternative names", AllowLists(client_alternative_names=["app.example"]), APP, Right.CLIENT),
    ("other alternative names", AllowLists(client_alternative_names=["app"]), APP, Right.NONE),
]


@pytest.mark.parametrize(("case", "lists", "owner", "rights"), CASES, ids=[row[0] for row in CASES])
def test_rights(case: str, lists: AllowLists, owner: Owner, rights: Right) -> None:
    assert lists.rights_of(owner) == rights
