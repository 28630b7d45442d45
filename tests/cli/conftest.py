"""Fixtures that run the commands in this process, against a real node."""

from tests.support.cli.in_process import anchor, app, client, endpoint

__all__ = ["anchor", "app", "client", "endpoint"]
