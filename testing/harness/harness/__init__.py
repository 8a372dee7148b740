"""Starts servers, clusters, relays and databases for the tests in Python. Only `turns` needs pytest."""
