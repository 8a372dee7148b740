"""Removes the tests of internals from a copy of an earlier version, so that the rest can run with the present library.

A test is private if it uses a name that its own library does not export, itself or through other definitions.
"""
