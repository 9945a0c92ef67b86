"""The error of recipes."""


class LeaseLostError(Exception):
    """A lease has ended before it was released: others may have it, and may have done the same work meanwhile."""
