"""The client's decisions, without I/O: which region holds a key, when to retry, when to give up.

Each call is a generator, called a plan. It yields the next step (``steps.py``) and is sent the step's outcome.
``client/runtime/plan_driver.py`` runs plans.
"""
