"""Lets a node give its part of the diagnostics to the member that collects them."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from anchor.diagnostics.bench_capacity import room
from anchor.diagnostics.report import TOPIC, Reporter
from anchor.diagnostics.short_history import describe_history

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.node.dependencies import NodeDependencies
    from anchor.node.node import Node
    from anchor.security.credentials import Credentials
    from anchor.settings import Settings


def register_topics(
    settings: Settings,
    credentials: Credentials | None,
    launch: Mapping[str, object],
    node: Node,
    deps: NodeDependencies,
) -> None:
    """``launch`` tells ``doctor`` how the node was started: see :mod:`anchor.cli.parse.launch`."""
    history = partial(describe_history, node, deps)
    reporter = Reporter(node, deps.transport, settings, credentials, launch, history)
    node.inspection.register(TOPIC, reporter)
    node.inspection.register("bench", lambda _: room(node.space, node.store, deps.history))
