"""Deliberate differences from the released versions, each with its reason.

Only corrections of wrong behaviour and reworded messages belong here. Any other change that a
program could notice breaks compatibility. Additions, such as a new field or flag, need no entry.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from tests.released.transcripts import Difference


class Correction(NamedTuple):
    """An allowed difference. ``request`` is the step's label as a failing test prints it."""

    request: str
    reason: str
    where: str = ""  # path prefix within the response; empty for the whole response


_FIVE_NODES = "--cluster 5 --port 9001 --http-port 8001 --dir /d --heartbeat 100ms"
_PLANS = {
    "--id n1": ["settings"],
    "--id n1 --peers a:1 --learner": ["settings"],
    "--id n1 --peers a:1 --replace": ["settings"],
    "--id n1 --peers a:1,b:1 --bootstrap-expect 3": ["settings"],
    "--id n1 --host 0.0.0.0 --advertise a": ["settings"],
    "--cluster 3": [f"nodes/{number}" for number in range(3)],
    _FIVE_NODES: [f"nodes/{number}" for number in range(5)],
    "--id n1 --tui --theme light --ascii --read-only": ["behind/settings"],
    "snapshot restore f --id n1 --port 9001 --http-port 8001 --dir /d": ["settings"],
}
_WITH_ALL_FLAGS = {name: ["settings"] for name in ("all flags", "all variables", "a file")}
_UNPINNED = "An unpinned node's plan states the newest protocol."
_PROTOCOLS_5_AND_6 = tuple(
    Correction(request, _UNPINNED, f"/plan/{path}/stay_at_protocol")
    for request, paths in (_PLANS | _WITH_ALL_FLAGS).items()
    for path in paths
)
_LONGER_HISTORY = "The default history is 90 days, because locks displaced the changes of settings."
_HISTORY = tuple(
    Correction(request, _LONGER_HISTORY, f"/plan/{path}/history_ms")
    for request, paths in (_PLANS | _WITH_ALL_FLAGS).items()
    for path in paths
)

INTERFACE_CORRECTIONS: dict[str, Sequence[Correction]] = {
    "0.1.0-protocol3": tuple(
        Correction(
            request,
            "The default value limit is etcd's 1.5 MiB instead of 1 MiB.",
            f"/plan/{path}/max_value_bytes",
        )
        for request, paths in _PLANS.items()
        for path in paths
    ),
    "0.1.0-protocol4": (*_PROTOCOLS_5_AND_6, *_HISTORY),
    "0.3.0": (*_PROTOCOLS_5_AND_6, *_HISTORY),
    "0.4.0": (*_PROTOCOLS_5_AND_6, *_HISTORY),
    "0.5.0": _HISTORY,
    "0.6.0": _HISTORY,
}
"""Corrections of ``anchor.client`` signatures and command-line parsing, by version."""

_REWORDED = tuple(
    Correction(request, "A human-readable message was reworded.", where)
    for request, where in (
        ("client.made", "/2"),  # the text of PreconditionFailed
        ("recover --members one=127.0.0.1:9001 --yes --dir <files>/restored", "/words"),
    )
)
_ENDPOINTS = "--endpoints <node1>,<node2>,<node3>"
_IMPORT_AND_EXPORT = (
    Correction(f"export <files>/app/ {_ENDPOINTS}", "A prefix was taken for a file name."),
    Correction(f"get partial {_ENDPOINTS}", "An invalid import file was applied in part."),
)
_SESSION_LIST = Correction("node2: PUT /sessions", "The route now has a GET.", "/headers/Allow")
_ETCD_VERSION = tuple(
    Correction(f"{node}: GET /version", "Newer clients of etcd reject 3.5.", "/body/etcd")
    for node in ("node1", "node2")
)
_USERS = Correction("client.administer", "A node without --secure now has the routes for users.")
_RESTORE_ADVICE = Correction(
    "snapshot restore <files>/backup --id one --port 9001 --dir <files>/restored",
    "The human-readable advice after a restore was reworded.",
    "/words",
)
_WAS_FALSE = "It returned None, so a success was false in an if statement."
_DELETIONS = Correction("client.delete", _WAS_FALSE), Correction("client.delete_if", _WAS_FALSE)
_TRUE_RESULTS = (*_DELETIONS, Correction("client.see_that_it_works", _WAS_FALSE))
_VERSION = Correction("node2: GET /", "The index names the version.", "/body")
RESPONSE_CORRECTIONS: dict[str, Sequence[Correction]] = {
    "0.1.0-protocol3": (
        Correction(
            "node2: PUT /kv/t, If-Unmodified-Since: Sun, 20 Dec 2026 09:55:14 GMT",
            "Keys have no modification date, so RFC 9110 §13.1.4 requires ignoring the condition.",
        ),
        Correction("node2: GET /", "The root was a 404 and now lists the routes."),
        Correction("node2: DELETE /kv", "The route now deletes keys by prefix."),
        *_DELETIONS,
        _RESTORE_ADVICE,
        *_REWORDED,
        *_IMPORT_AND_EXPORT,
        _SESSION_LIST,
    ),
    "0.1.0-protocol4": (
        Correction("node2: GET /", "The human-readable index was reworded.", "/body"),
        *_TRUE_RESULTS,
        *_ETCD_VERSION,
        _USERS,
        _RESTORE_ADVICE,
        *_REWORDED,
        *_IMPORT_AND_EXPORT,
        _SESSION_LIST,
    ),
    "0.3.0": (
        Correction("node2: GET /", "The human-readable index names the version.", "/body"),
        *_TRUE_RESULTS,
        *_ETCD_VERSION,
        _USERS,
        _RESTORE_ADVICE,
    ),
    "0.4.0": (
        Correction("node2: GET /", "The index names the version and /services.", "/body"),
        *_TRUE_RESULTS,
        _RESTORE_ADVICE,
    ),
    "0.5.0": (_VERSION, *_TRUE_RESULTS, _RESTORE_ADVICE),
    "0.6.0": (_VERSION, *_TRUE_RESULTS, _RESTORE_ADVICE),
    "0.7.0": (_VERSION, _RESTORE_ADVICE),
    "0.8.0": (_VERSION, _RESTORE_ADVICE),
    "0.9.0": (_VERSION, _RESTORE_ADVICE),
    "0.10.0": (_VERSION, _RESTORE_ADVICE),
}
"""Corrections of HTTP responses, subcommand output and client results, by version."""

REWORDED_OUTPUT = [("1 keys are deleted\n", "1 key is deleted at revision 12\n")]
"""Old and new summaries in the history's transcript. The old had a wrong plural and no revision."""

_NEWER_BACKUP = "The backup needs a newer version, and the release reports that."
_ON_A_NEWER_BACKUP = tuple(
    Correction(f"{command} --dir <files>/restored", _NEWER_BACKUP)
    for command in (
        "snapshot restore <files>/backup --id one --port 9001",
        "recover --show",
        "recover --show --json",
        "recover --members one=127.0.0.1:9001 --yes",
    )
)
OLD_CLI_CORRECTIONS: dict[str, Sequence[Correction]] = {
    "0.1.0-protocol3": _ON_A_NEWER_BACKUP,
    "0.1.0-protocol4": (*_ON_A_NEWER_BACKUP, _USERS),
    "0.3.0": (*_ON_A_NEWER_BACKUP, _USERS),
    "0.4.0": _ON_A_NEWER_BACKUP,
    "0.5.0": (),
}
"""Corrections of what a release's own subcommands do against a current cluster."""


def unexpected(found: Iterable[Difference], corrections: Sequence[Correction]) -> list[str]:
    """Return the differences that no correction allows, and the corrections that match nothing."""
    unused = set(corrections)
    breaks = []
    for difference in found:
        matching = {
            each
            for each in corrections
            if each.request == difference.request and difference.where.startswith(each.where)
        }
        unused -= matching
        if not matching:
            breaks.append(str(difference))
    return breaks + [f"corrects nothing: {each}" for each in sorted(unused)]
