"""``flaredb.open``: a database on the transactional data, in which every call is a transaction."""
