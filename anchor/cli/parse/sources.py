"""Where the values of a plan come from: flags, then the environment, then a file."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.cli.config.loader import Flags, Given, read_environment, read_file
from anchor.cli.config.options import CLIENT_OPTIONS, DASHBOARD_OPTIONS, NODE_OPTIONS, TOKEN, Option
from anchor.security.names import AUTHORITY_FILE
from anchor.settings import HTTP_PORT_OFFSET, is_wildcard, join_address

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from collections.abc import Set as AbstractSet

    from anchor.cli.parse.actions import Variables

SWITCHES = ("--help", "-h", "--version")
DEFAULT_PORT = 7001
"""So that HTTP is at 8001, which is where the verbs look."""


@dataclass(slots=True)
class Sources:
    """The merged values, and the list that problems found later are added to."""

    given: dict[str, Given]
    problems: list[str] = field(default_factory=list)
    all_read: bool = True  # else what seems to be missing may stand in what was not understood

    def get(self, name: str, default: Any = None) -> Any:  # noqa: ANN401 - the table of options has the types
        """Return the value that won, or the default."""
        given = self.given.get(name)
        return default if given is None or given.value is None else given.value

    def label(self, name: str, default: object = "") -> str:
        """Name the source that won, with its value, for a message."""
        given = self.given.get(name)
        return f"--{name} (default {default})" if given is None else given.label

    def doubts(self) -> list[str]:
        """Warnings about values that won and look like slips."""
        return [f"{each.label}: {each.doubt}" for each in self.given.values() if each.doubt]

    def lacks(self, name: str) -> bool:
        """Whether nobody gave it, or only an empty list; not if it was given wrongly."""
        given = self.given.get(name)
        return given is None or given.value == ()

    def problem(self, line: str) -> None:
        """Add a line to what is wrong."""
        self.problems.append(line)


def merged(
    flags: Flags,
    environ: Mapping[str, str],
    options: Sequence[Option],
    problems: list[str],
    decided: AbstractSet[str],
) -> Sources:
    """Add to the flags what the environment and the file say of what is not ``decided`` yet."""
    from_environment = read_environment(environ, options, problems, decided)
    config = flags.options.get("config") or from_environment.get("config")
    from_file: dict[str, Given] | None = {}
    if config is not None:
        path, outer = config.value, decided | from_environment.keys()
        from_file = read_file(path, options, problems, outer) if isinstance(path, Path) else None
    all_read = from_file is not None and not flags.unknown
    return Sources({**(from_file or {}), **from_environment, **flags.options}, problems, all_read)


def ask_node_of_file(asked: Sources, flags: Flags, problems: list[str]) -> None:
    """Let a verb with ``--config`` ask the node on this machine that the file is for."""
    file = asked.get("config")
    if file is None or "endpoints" in flags.options:
        return
    options = (*NODE_OPTIONS, *DASHBOARD_OPTIONS)
    asked_for = {"host", "port", "http-port", "secure", "tls-ca"}
    others = {option.name for option in options} - asked_for
    node = Sources(read_file(file, options, problems, others) or {})
    host = node.get("host", "localhost")
    port = node.get("http-port", node.get("port", DEFAULT_PORT) + HTTP_PORT_OFFSET)
    endpoint = join_address("localhost" if is_wildcard(host) else host, port)
    folder = node.get("secure")
    authority = node.get("tls-ca") or (folder and folder / AUTHORITY_FILE)
    if authority:
        endpoint = f"https://{endpoint}"
        asked.given.setdefault("ca", Given(authority, "--config"))
    asked.given["endpoints"] = Given((endpoint,), "--config")


def variables_of(asked: Sources, flags: Flags) -> Variables:
    """Have all clients know what was asked for, those in other processes too."""
    options = {option.name: option.variable for option in CLIENT_OPTIONS}
    found = {
        options[name]: str(asked.get(name).absolute())
        for name in options.keys() - {"endpoints"}
        if asked.get(name) is not None
    }
    if "token-file" in flags.options:
        found[TOKEN] = ""  # a flag wins
    return tuple(sorted(found.items()))
