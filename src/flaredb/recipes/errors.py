"""The error of recipes."""

from flaredb.errors import LeaseLostError as LeaseLostError
