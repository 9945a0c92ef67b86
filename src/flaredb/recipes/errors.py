"""The error of recipes."""

from flaredb.client.core.errors import LeaseLostError as LeaseLostError
