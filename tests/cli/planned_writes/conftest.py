"""The fixtures of these tests."""

from tests.cli.in_process import anchor, app, client, endpoint

__all__ = ["anchor", "app", "client", "endpoint"]
