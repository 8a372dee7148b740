"""Starts servers, clusters, relays and databases for the tests in Python, with only the standard library."""
