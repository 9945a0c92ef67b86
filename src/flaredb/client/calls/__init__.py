"""The calls that raw clients, databases and transactions share: reads, writes, scans, pages, the syntax of a dict."""
