"""The synchronous twins of the asyncio client and recipes, which scripts/gen_sync_calls.py generates.

Do not change them by hand. ``tables/reads.py`` comes from ``client/tables/aio_reads.py``, and ``recipes/lock.py`` from
``recipes/aio/lock.py``. Programs import their classes from ``flaredb`` and ``flaredb.recipes``.
"""
