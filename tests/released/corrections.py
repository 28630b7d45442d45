"""Where an answer is not what a released version gives, on purpose: each with its reason.

A wrong answer may be corrected. Anything else that a program could notice is a break, and does not
belong here. What is merely more, such as another field or flag, needs no mention.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from tests.released.transcripts import Difference


class Correction(NamedTuple):
    """``asked`` is the question as a failure prints it, ``where`` what of the answer differs."""

    asked: str
    reason: str
    where: str = ""  # all that begins so; all of the answer if empty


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

OF_THE_INTERFACE: dict[str, Sequence[Correction]] = {
    "ada5cf3": tuple(
        Correction(
            asked,
            "By default values may be as large as etcd's clients write them: 1.5 MiB, not 1.",
            f"/plan/{place}/max_value_bytes",
        )
        for asked, places in _PLANS.items()
        for place in places
    ),
    "48be48a": tuple(
        Correction(
            asked,
            "By default a node is not pinned, which the plan states as the newest protocol.",
            f"/plan/{place}/stay_at_protocol",
        )
        for asked, places in (_PLANS | _WITH_ALL_FLAGS).items()
        for place in places
    ),
}
"""Of ``anchor.client`` and of command lines, by the released version that has it otherwise."""

OF_ANSWERS: dict[str, Sequence[Correction]] = {
    "ada5cf3": (
        Correction(
            "node2: PUT /kv/t, If-Unmodified-Since: Sun, 20 Dec 2026 09:55:14 GMT",
            "Keys have no date; RFC 9110 §13.1.4 wants such a condition ignored then, not refused.",
        ),
        Correction("node2: GET /", "There was nothing (404), and now it says what is here."),
        Correction("node2: DELETE /kv", "Keys are deleted there now, if it is said which."),
    )
}
"""Of routes, verbs and calls of the client, likewise."""

_NEWER_BACKUP = "It holds what the released version does not know, and says which does."
_ON_A_NEWER_BACKUP = tuple(
    Correction(f"{command} --dir <files>/restored", _NEWER_BACKUP)
    for command in (
        "snapshot restore <files>/backup --id one --port 9001",
        "recover --show",
        "recover --show --json",
        "recover --members one=127.0.0.1:9001 --yes",
    )
)
OF_ANSWERS_TO_OLD_VERBS: dict[str, Sequence[Correction]] = {
    "ada5cf3": _ON_A_NEWER_BACKUP,
    "48be48a": _ON_A_NEWER_BACKUP,
}
"""Of what the released version's own verbs make of it."""


def unexpected(found: Iterable[Difference], corrections: Sequence[Correction]) -> list[str]:
    """Give the differences that are no corrections, and corrections that correct nothing."""
    idle = set(corrections)
    breaks = []
    for difference in found:
        fitting = {
            each
            for each in corrections
            if each.asked == difference.asked and difference.where.startswith(each.where)
        }
        idle -= fitting
        if not fitting:
            breaks.append(str(difference))
    return breaks + [f"corrects nothing: {each}" for each in sorted(idle)]
