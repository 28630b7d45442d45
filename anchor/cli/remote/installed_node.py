"""Applies the settings of this host's installed node to a subcommand that names no cluster.

The default endpoint may also belong to a local test cluster, so the settings apply in two cases:

- The installed node is what listens on the default endpoint. Its CA then verifies it.
- Nothing listens there, and the subcommand only describes a cluster. It goes to the installed node.
  Any other subcommand fails, because it may be meant for a test cluster that is stopped.

A credential in the environment may belong to any cluster, so it turns both cases off. The user's
own CA is never replaced, because it limits where the user's token is sent.
"""

from __future__ import annotations

import os
import socket
from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.cli.options.options import SETTINGS_FILE
from anchor.cli.parse.actions import RunDashboard, RunSubcommand
from anchor.cli.parse.sources import installed_node_sources
from anchor.cli.terminal.errors import print_note
from anchor.client.errors import BadCredentials
from anchor.client.http.credentials import VARIABLES, Credentials
from anchor.conventions.addresses import split_address
from anchor.security.names import ADMIN_TOKEN_FILE, find_default_directory

if TYPE_CHECKING:
    from pathlib import Path


NO_TOKEN = (
    "the installed node needs a token, and none was given; pass --token-file with the "
    f"{ADMIN_TOKEN_FILE} that 'secure new' created, or with another token (anchor.pyz help users)"
)

_DESCRIBING_SUBCOMMANDS = ("doctor", "status")
_TOKEN_VARIABLES = {VARIABLES["token_file"], VARIABLES["token_command"]}
_PROBE_SECONDS = 1.0


def apply[P: (RunSubcommand, RunDashboard)](plan: P) -> P:
    """Return the plan with the installed node's endpoint and CA, where they apply."""
    if not plan.has_default_endpoints or any(map(os.environ.get, VARIABLES.values())):
        return plan
    if (node := installed_node_sources(SETTINGS_FILE)) is None:
        return plan
    (default,), (endpoint,), ca = plan.endpoints, node.get("endpoints"), node.get("ca")
    variables = dict(plan.variables)
    needs_ca = ca and VARIABLES["ca"] not in variables and not find_default_directory(os.environ)
    if needs_ca:
        variables[VARIABLES["ca"]] = str(ca)
    installed = replace(plan, variables=tuple(variables.items()), is_installed_node=True)
    would_expose_token = not ca and variables.keys() & _TOKEN_VARIABLES
    if _only_describes(plan) and not would_expose_token and _is_closed(default):
        print_note(f"nothing listens on {default}; using the installed node of {SETTINGS_FILE}")
        return replace(installed, endpoints=(endpoint if ca else f"http://{endpoint}",))
    # A permissive node serves plaintext clients, and the other members may have no TLS yet.
    if needs_ca and node.get("secure-mode") != "permissive" and _is_signed_by(ca, default):
        return installed
    return plan


def lacks_token(plan: RunSubcommand) -> bool:
    """Return whether the plan goes to the installed node with nothing that identifies a user."""
    identifies_user = dict(plan.variables).keys() & {*_TOKEN_VARIABLES, VARIABLES["cert"]}
    return plan.is_installed_node and not (identifies_user or find_default_directory(os.environ))


def _only_describes(plan: RunSubcommand | RunDashboard) -> bool:
    return isinstance(plan, RunSubcommand) and plan.subcommand in _DESCRIBING_SUBCOMMANDS


def _is_closed(endpoint: str) -> bool:
    """Return whether nothing listens there. A listener that is only slow causes a timeout."""
    try:
        socket.create_connection(split_address(endpoint), _PROBE_SECONDS).close()
    except OSError as error:
        return not isinstance(error, TimeoutError)
    return False


def _is_signed_by(ca: Path, endpoint: str) -> bool:
    """Return whether the endpoint has a certificate of this CA. No request is sent."""
    host, port = split_address(endpoint)
    try:
        context = Credentials({"ca": str(ca)}).context()
        with socket.create_connection((host, port), _PROBE_SECONDS) as connection:
            context.wrap_socket(connection, server_hostname=host).close()
    except OSError, BadCredentials:
        return False
    return True
