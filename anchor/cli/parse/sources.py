"""Merges option values. Flags override the environment, which overrides a node's file.

A client's file selects a cluster with its credentials, so no variable overrides a part of it.
"""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.cli.options import value_types
from anchor.cli.options.loader import (
    Flags,
    OptionValue,
    load_table,
    read_environment,
    read_file,
    read_table,
    setting_name,
)
from anchor.cli.options.options import (
    CLIENT_CONFIG_VARIABLE,
    CLIENT_OPTIONS,
    CONFIG_OPTION,
    DASHBOARD_OPTIONS,
    IDENTITY_OPTION,
    NODE_OPTIONS,
    RECIPIENT_OPTIONS,
    SUBCOMMAND_OPTIONS,
    TOKEN_VARIABLE,
    Option,
)
from anchor.conventions.addresses import HTTP_PORT_OFFSET, is_wildcard, join_address, split_address
from anchor.conventions.text import printable
from anchor.security.names import CA_FILE
from anchor.security.x509 import trust_file_for

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence
    from collections.abc import Set as AbstractSet

    from anchor.cli.parse.actions import Variables

DEFAULT_PORT = 7001
"""Gives the HTTP port 8001, which is the default endpoint of the subcommands."""

_CLIENT_CONFIG = CONFIG_OPTION._replace(name=setting_name(CLIENT_CONFIG_VARIABLE))
# Only the path, because most subcommands must work without the file.
_RECIPIENTS_PATH = RECIPIENT_OPTIONS[1]._replace(parse=value_types.path)
_CLIENT_SETTINGS = {
    each.name: each for each in (*SUBCOMMAND_OPTIONS, IDENTITY_OPTION, _RECIPIENTS_PATH)
}
_TOKEN_OPTIONS = ("token-file", "token-command")
_TOKEN_VARIABLES = (TOKEN_VARIABLE, *(_CLIENT_SETTINGS[name].variable for name in _TOKEN_OPTIONS))
"""In the order in which the client prefers them."""


@dataclass(slots=True)
class Sources:
    """The merged option values, and the list of errors found so far."""

    given: dict[str, OptionValue]
    problems: list[str] = field(default_factory=list)
    all_read: bool = True  # if not, a seemingly missing option may be in the unreadable input
    variables: dict[str, str] = field(default_factory=dict)  # to set because of a client's file
    recipients_path: Path | None = None  # from a client's file
    names_token: bool = False  # whether a flag or a client's file does

    @property
    def has_default_endpoints(self) -> bool:
        """Whether neither endpoints nor a client's file have selected a cluster."""
        return "endpoints" not in self.given and not self.variables

    def get(self, name: str, default: Any = None) -> Any:  # noqa: ANN401 - the option table defines the types
        """Return the effective value, or the default."""
        given = self.given.get(name)
        return default if given is None or given.value is None else given.value

    def label(self, name: str, default: object = "") -> str:
        """Return the source and text of the effective value, for use in a message."""
        given = self.given.get(name)
        return f"--{name} (default {default})" if given is None else given.label

    def warnings(self) -> list[str]:
        """Return warnings about effective values that are probably unintended."""
        return [f"{value.label}: {value.warning}" for value in self.given.values() if value.warning]

    def point_notes(self, options: Iterable[Option]) -> tuple[str, ...]:
        """Return a line for standard error about each time that was given without a zone."""
        points = {each.name: self.get(each.name) for each in options if each.metavar == "POINT"}
        return tuple(
            f"{self.label(name)} is read as {point.note}"
            for name, point in points.items()
            if point is not None and point.note
        )

    def is_unset(self, name: str) -> bool:
        """Return whether the option is unset or an empty list. An invalid value counts as set."""
        given = self.given.get(name)
        return given is None or given.value == ()

    def add_problem(self, line: str) -> None:
        """Record an error."""
        self.problems.append(line)


def merge_sources(
    flags: Flags,
    environ: Mapping[str, str],
    options: Sequence[Option],
    problems: list[str],
    decided: AbstractSet[str],
) -> Sources:
    """Merge the flags with the environment and the file, skipping the ``decided`` options."""
    from_environment = read_environment(environ, options, problems, decided)
    config = flags.options.get("config") or from_environment.get("config")
    from_file: dict[str, OptionValue] | None = {}
    if config is not None:
        path, skipped = config.value, decided | from_environment.keys()
        from_file = read_file(path, options, problems, skipped) if isinstance(path, Path) else None
    all_read = from_file is not None and not flags.unknown
    return Sources({**(from_file or {}), **from_environment, **flags.options}, problems, all_read)


def client_sources(
    flags: Flags, environ: Mapping[str, str], options: Sequence[Option], problems: list[str]
) -> Sources:
    """Merge a subcommand's flags with the variables of ``options``, and apply ``--config``."""
    from_environment = read_environment(environ, options, problems, flags.options)
    sources = Sources({**from_environment, **flags.options}, problems)
    _select_token(sources, flags.options)
    inherited = read_environment(environ, (_CLIENT_CONFIG,), problems).get(_CLIENT_CONFIG.name)
    config = flags.options.get("config", inherited)
    if config is None or not isinstance(path := config.value, Path):
        return sources
    is_flag = "config" in flags.options
    # With --endpoints, a node's file has no effect, so it need not be readable.
    is_optional = is_flag and "endpoints" in flags.options
    label = f"--config {printable(str(path), 255)}" if is_flag else config.label
    table = load_table(path, label, [] if is_optional else problems) or {}
    is_client_file = not is_flag or any(setting_name(key) in _CLIENT_SETTINGS for key in table)
    if is_client_file:
        unused = {each.name for each in SUBCOMMAND_OPTIONS if each not in options}
        if flags.options.keys() & _TOKEN_OPTIONS:
            unused.update(_TOKEN_OPTIONS)
        values = _client_settings(path, table, problems, {*flags.options, *unused})
        sources.recipients_path = Sources(values).get(_RECIPIENTS_PATH.name)
        values.pop(_RECIPIENTS_PATH.name, None)
        if not is_flag:
            problems += [
                f"{variable} contradicts {label}; unset one of them, or pass the file as --config"
                for variable in _contradicting_variables(values, environ)
            ]
        _apply_client_settings(sources, values)
    elif not is_optional:
        _apply_node_config(sources, path, table)
    if is_client_file or inherited:  # Child processes get the outcome, which flags may change.
        sources.variables[CLIENT_CONFIG_VARIABLE] = ""
        sources.variables["ANCHOR_ENDPOINTS"] = ",".join(sources.get("endpoints", ()))
    return sources


def apply_configured_recipients(sources: Sources, flags: Flags) -> None:
    """Treat the ``recipients-file`` of a client's file as a flag, unless a flag names recipients.

    This is only for a command that cannot work without recipients. If the setting made every
    ``put`` encrypt, programs without an identity could no longer read their ordinary settings.
    """
    path = sources.recipients_path
    if path is None or any(each.name in flags.options for each in RECIPIENT_OPTIONS):
        return
    given = OptionValue(None, f"recipients-file {printable(str(path), 255)}")
    try:
        given = given._replace(value=value_types.recipients_file(str(path)))
    except ValueError as error:
        sources.add_problem(f"{given.label}: {error}")
    sources.given[_RECIPIENTS_PATH.name] = flags.options[_RECIPIENTS_PATH.name] = given


def _client_settings(
    path: Path, table: Mapping[str, object], problems: list[str], decided: AbstractSet[str]
) -> dict[str, OptionValue]:
    """Read a client's file, whose relative paths start at its own directory."""
    values = read_table(path, table, _CLIENT_SETTINGS.values(), problems, decided)
    for name, given in values.items():
        if isinstance(given.value, Path):
            values[name] = given._replace(value=path.absolute().parent / given.value)
    return values


def _contradicting_variables(
    values: Mapping[str, OptionValue], environ: Mapping[str, str]
) -> Iterator[str]:
    """Yield the variables that differ from the file. Either choice could be the wrong cluster."""
    options = [_CLIENT_SETTINGS[name] for name in values]
    for name, given in read_environment(environ, options, []).items():
        value = given.value.absolute() if isinstance(given.value, Path) else given.value
        if value != values[name].value:
            yield _CLIENT_SETTINGS[name].variable
    if values.keys() & _TOKEN_OPTIONS:
        compared = {option.variable for option in options}
        yield from (name for name in _TOKEN_VARIABLES if name not in compared and environ.get(name))


def _select_token(sources: Sources, values: Mapping[str, OptionValue]) -> None:
    """If the flags or a client's file name a token, let it override the variables for a token."""
    named = [name for name in _TOKEN_OPTIONS if name in values]
    if len(named) > 1:
        sources.add_problem("give either token-file or token-command, not both")
    elif named:
        sources.names_token = True
        for name in {*_TOKEN_OPTIONS} - {*named}:
            sources.given.pop(name, None)


def _apply_client_settings(sources: Sources, values: Mapping[str, OptionValue]) -> None:
    sources.given |= values
    _select_token(sources, values)
    if "identity" in values:
        sources.variables[IDENTITY_OPTION.variable] = str(values["identity"].value)


def installed_node_sources(path: Path) -> Sources | None:
    """Return a node's ``endpoints``, ``ca`` and ``secure-mode``; None for an unusable file."""
    sources = Sources({})
    if not os.access(path, os.R_OK):  # as on most hosts, which need not import the TOML parser
        return None
    table = load_table(path, str(path), sources.problems) or {}
    node = _apply_node_config(sources, path, table)
    return None if sources.problems else Sources(node.given | sources.given)


def _apply_node_config(sources: Sources, path: Path, table: Mapping[str, object]) -> Sources:
    """Take the endpoint and CA from a node's file. Return the settings that concern clients."""
    options = (*NODE_OPTIONS, *DASHBOARD_OPTIONS)
    relevant = {"host", "port", "http-port", "advertise", "http-advertise"}
    relevant |= {"secure", "secure-mode", "tls-ca", "tls-cert", "cert-file", "trusted-ca-file"}
    others = {option.name for option in options} - relevant
    node = Sources(read_table(path, table, options, sources.problems, others))
    host = node.get("host", "localhost")
    port = node.get("http-port", node.get("port", DEFAULT_PORT) + HTTP_PORT_OFFSET)
    endpoint = join_address("localhost" if is_wildcard(host) else host, port)
    ca_path = server_ca_file(node)
    if node.get("cert-file"):  # it may list only the advertised name
        if advertised := node.get("http-advertise"):
            endpoint = with_port(advertised, port)
        elif advertised := node.get("advertise"):
            endpoint = join_address(split_address(with_port(advertised, port))[0], port)
    if ca_path:
        endpoint = f"https://{endpoint}"
        sources.given.setdefault("ca", OptionValue(ca_path, "--config"))
    sources.given["endpoints"] = OptionValue((endpoint,), "--config")
    return node


def server_ca_file(node: Sources) -> Path | None:
    """Return the file that verifies the client port of a node with these options, if it has TLS."""
    directory = node.get("secure")
    shared_ca: Path | None = node.get("tls-ca") or (directory and directory / CA_FILE)
    if certificate := node.get("cert-file"):
        return trust_file_for(certificate, node.get("trusted-ca-file") or shared_ca or certificate)
    if (certificate := node.get("tls-cert")) and node.get("trusted-ca-file"):
        return trust_file_for(certificate, node.get("tls-ca") or node.get("trusted-ca-file"))
    return shared_ca


def credential_variables(sources: Sources) -> Variables:
    """Return the credential options as environment variables, which child processes inherit."""
    variables = dict(sources.variables)
    for option in CLIENT_OPTIONS:
        if option.name != "endpoints" and (value := sources.get(option.name)) is not None:
            variables[option.variable] = str(value.absolute() if isinstance(value, Path) else value)
    if sources.names_token:  # Clear the variables that the client would prefer.
        for name in takewhile(lambda each: each not in variables, _TOKEN_VARIABLES):
            variables[name] = ""
    return tuple(sorted(variables.items()))


def with_port(address: str, port: int) -> str:
    """Add the port if the address has none. An empty address stays empty."""
    if not address:
        return ""
    try:
        split_address(address)
    except ValueError:
        return join_address(address, port)
    return address
