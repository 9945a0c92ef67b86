"""What a store asks of PD and tells it, and when.

The plans are coroutines that await nothing but the calls of ``ports``, so they need no event loop. Their driver is
server/store/pd_link.py.
"""
