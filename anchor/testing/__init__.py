"""Runs real anchor nodes from Python, for tests or as a part of an application.

::

    from anchor.testing import Cluster, Node

    with Node() as node:                  # temporary: free ports and an empty directory
        node.client().put("greeting", "hello")

    with Cluster(3) as cluster:
        client = cluster.client()
        cluster.kill_leader()
        client.put("greeting", "hello")   # fails over to the new leader

    with Node("app1", directory="data/app1") as node:  # durable, and restarted after a crash
        serve(node.client())

Nodes are child processes, so nothing in the calling process is monkey-patched, and no thread or
signal handler is added to it. They never outlive it: see ``supervisor.py``.
:mod:`anchor.testing.plugin` provides them as pytest fixtures.

This package needs only the standard library and :mod:`anchor.client`. Its classes are imported on
first use, because pytest loads the plugin in every run.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from anchor.testing.cluster import Cluster
    from anchor.testing.errors import ServerError
    from anchor.testing.node import Node

__all__ = ["Cluster", "Node", "ServerError"]

_MODULES = {"Cluster": "cluster", "Node": "node", "ServerError": "errors"}

if not TYPE_CHECKING:  # a type checker would accept every name

    def __getattr__(name: str) -> object:
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(importlib.import_module(f"{__name__}.{_MODULES[name]}"), name)
