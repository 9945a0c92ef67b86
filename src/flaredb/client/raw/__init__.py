"""The raw client: ``flaredb.connect``, with its watches and its clients of objects."""
