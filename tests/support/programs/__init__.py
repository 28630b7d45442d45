"""Fetches and runs the third-party programs that the tests use."""
