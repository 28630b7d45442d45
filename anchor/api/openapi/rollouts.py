"""Describes ``/rollouts``."""

from __future__ import annotations

from anchor.api.openapi import common
from anchor.api.openapi.common import array, content, count, flag, nullable, record, text

_WRITE = record(
    {
        "revision": count(),
        "time": nullable(common.timestamp()),
        "author": nullable(text()),
        "message": nullable(text()),
    }
)
_CHANGE = record(
    {
        "first": _WRITE,
        "last": _WRITE,
        "writes": array(_WRITE, "Those that are in the history, oldest first."),
        "truncated": flag("Whether `writes` has only the last 20."),
        "prefixes": array(text(), "Those that have changed. A single key ends with a NUL."),
    },
    "The writes since the last good keys of a host that has failed.",
)
_HOST = record(
    {
        "host": text(),
        "revision": count("That of the last change of the host's keys, or 0."),
        "state": text("As `rollout --help` describes it."),
        "error": text(),
    }
)
_COMMAND = record(
    {"words": array(text(), "A subcommand and its arguments."), "redirection": text()}
)
_ROLLOUT = record(
    {
        "name": text(),
        "state": common.choice("", "current", "waiting", "failed"),
        "verified": flag(
            "False if the state follows only from the hosts' reports, because the caller may not "
            "read their keys, or because those exceed 20 prefixes of 5,000 keys and 1 MiB each."
        ),
        "hosts": array(_HOST),
        "pauses": array(text(), "What delays the current keys."),
        "change": nullable(_CHANGE),
        "steps": array(
            record({"text": text(), "command": nullable(_COMMAND)}),
            "Advice on a failure or a pause.",
        ),
    }
)
_ROLLOUTS = record(
    {
        "rollouts": array(common.ref("Rollout")),
        "restricted": flag("Whether the caller may not read all records."),
        "truncated": flag("Whether there are over 100 rollouts, 5,000 records or 1 MiB of them."),
    }
)

SCHEMAS = {"Rollout": _ROLLOUT}

PATHS = {
    "/rollouts": {
        "get": common.operation(
            "listRollouts",
            "List rollouts with the states of their hosts. A failed one names the change and the "
            "commands that roll it back. Records that the caller may not read are omitted.",
            {
                200: common.response(
                    "The rollouts, ordered by name.", content(_ROLLOUTS), "X-Consistency"
                ),
                **common.CLUSTER_ERRORS,
            },
            (
                common.query(
                    "name",
                    text("Selects one rollout, instead of all below `rollouts/`.", minLength=1),
                    "rollouts/app",
                ),
                common.CONSISTENCY,
            ),
        )
    }
}
