"""The error of recipes."""


class LeaseLostError(Exception):
    """A lock, a semaphore's slot or the claim on a job was lost. Others may have done the same work meanwhile."""
