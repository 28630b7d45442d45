"""What a command line asks for: the one place where sources are merged and settings made.

:func:`plan_for` returns a value that says what to do and does nothing itself: :class:`RunNode`,
:class:`RunCluster`, :class:`RunVerb`, :class:`Show` (help, version) or another of ``actions.py``. So
it can run before gevent patches the standard library, and ``__main__`` can see whether to patch.

``parser.py`` finds out which of them it is, ``node.py``, ``client_commands.py``, ``offline.py``,
``secure.py``, ``service.py`` and ``dashboard.py`` make them, ``sources.py`` knows what was given
where.
"""

from __future__ import annotations

from anchor.cli.parse.actions import (
    DEFAULT_ENDPOINTS,
    Mistakes,
    OfflinePlan,
    Plan,
    RunCluster,
    RunDashboard,
    RunInstall,
    RunNode,
    RunRecover,
    RunSecure,
    RunSnapshot,
    RunUninstall,
    RunVerb,
    Show,
)
from anchor.cli.parse.parser import plan_for

__all__ = [
    "DEFAULT_ENDPOINTS",
    "Mistakes",
    "OfflinePlan",
    "Plan",
    "RunCluster",
    "RunDashboard",
    "RunInstall",
    "RunNode",
    "RunRecover",
    "RunSecure",
    "RunSnapshot",
    "RunUninstall",
    "RunVerb",
    "Show",
    "plan_for",
]
