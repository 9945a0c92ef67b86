"""The call that reads a page."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from flaredb.client.calls.clients import client_of
from flaredb.client.core.limits import Buffer, Timeout
from flaredb.client.core.results import Row
from flaredb.client.core.scan_spec import ScanSpec, check_flag
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    from flaredb.client.pages import Page
else:
    [Page] = lazy_types("flaredb.client.pages", "Page")


class Paging:
    """What databases, transactions and snapshots have in order to read pages."""

    async def page(
        self,
        prefix: Buffer | None = None,
        *,
        start: Buffer | None = None,
        end: Buffer | None = None,
        limit: int = 100,
        reverse: bool = False,
        after: str | None = None,
        timeout: Timeout = None,
    ) -> Page[Row]:
        """Return up to ``limit`` pairs with a prefix and in [start, end), and a cursor if more follow.

        ``after``: the cursor of the previous page. It may come from an untrusted client, because it never leads outside
        the range. Errors: ValueError for a cursor that is damaged, or belongs to another range or direction.
        """
        return await read_page(self, start, end, prefix, limit, reverse, after, timeout)


async def read_page(
    calls: Any,
    start: Buffer | None,
    end: Buffer | None,
    prefix: Buffer | None,
    limit: int,
    reverse: bool,
    after: str | None,
    timeout: Timeout,
) -> Page[Row]:
    """A page of anything that scans bytes."""
    from flaredb.client.pages import PageQuery  # here, because many programs read no pages

    query = PageQuery(start, end, prefix, reverse, limit, client_of(calls).options)
    last = query.last_key(after)
    if hasattr(calls, "_first_rows") and last != b"":
        deadline = client_of(calls)._core.deadline(timeout)
        spec = ScanSpec(*query.rest(last, reverse), limit=limit + 1, reverse=check_flag("reverse", reverse))
        if (newest := await calls._first_rows(spec, b"", deadline)) is not None:
            return query.page(newest.pairs)
        calls = calls.snapshot(timeout=deadline.seconds_left())  # its own scan would try the same again
        timeout = timeout and deadline.seconds_left()
    rows = calls.scan(query.low, query.high, start_after=last, reverse=reverse, limit=limit + 1, timeout=timeout)
    return query.page([row async for row in rows])
