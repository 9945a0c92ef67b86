"""What a store asks of PD and tells it, and when. A store process and the simulator run this same code.

The plans are coroutines that await nothing but the calls of ``ports``, so they need no event loop. Their drivers are
server/store/pd_link.py and sim/machines/pd_link.py.
"""
