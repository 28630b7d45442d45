"""The names of users, the identities in certificates, and the files of a certificate directory.

A user or role name is percent-encoded in URLs, login tokens and certificate URIs.
"""

from __future__ import annotations

import ipaddress
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

NODE_URI = "urn:anchor:node:"
USER_URI = "urn:anchor:user:"
ISSUED_URI = "urn:anchor:issued:"
ANY_NODE = "*"
"""A node id that matches any node of the cluster."""
MAX_NAME_BYTES = 238
"""A session's owner has at most 255 bytes: the name, a NUL and an id of up to 16 bytes."""
NAME_RULE = (
    f"a name has up to {MAX_NAME_BYTES} bytes of printable text, "
    "starts with a letter, a digit or _, and does not end with a space"
)

ANY_NODE_DIRECTORY = "any-node"
CA_FILE = "ca.crt"
CA_KEY_FILE = "ca.key"
NODE_FILES = "node.crt", "node.key"
USER_FILES = "client.crt", "client.key"
ADMIN_TOKEN_FILE = "admin.token"  # noqa: S105 - a file name
ADMIN_HASH_FILE = "admin.hash"


def is_valid_name(text: str) -> bool:
    """Return whether this is a valid user or role name.

    Such a name is safe to log, and cannot be taken for a flag or for ``..`` in a URL.
    """
    return (
        re.match(r"\w", text) is not None
        and text.isprintable()
        and not text.endswith(" ")
        and len(text.encode()) <= MAX_NAME_BYTES
    )


def escape_name(name: str) -> str:
    """Return a name as it appears in a URI, a file name or a login token."""
    return quote(name, safe="@")


def uris_in(certificate: Mapping[str, object] | None) -> list[str]:
    """Return the URIs of a certificate in the form that ``SSLObject.getpeercert`` returns."""
    return names_in(certificate, "URI")


def names_in(certificate: Mapping[str, object] | None, wanted_kind: str) -> list[str]:
    """Return the subject alternative names of one kind: ``URI``, ``DNS`` or ``IP Address``."""
    names = (certificate or {}).get("subjectAltName", ())
    assert isinstance(names, tuple)  # noqa: S101 - narrows the type
    return [name for kind, name in names if kind == wanted_kind]


def common_name_in(certificate: Mapping[str, object]) -> str:
    """Return the subject's common name, or "" if it has none or several."""
    subject = certificate.get("subject", ())
    assert isinstance(subject, tuple)  # noqa: S101 - narrows the type
    names = [value for part in subject for key, value in part if key == "commonName"]
    return names[0] if len(names) == 1 else ""


def canonical_host(host: str) -> str:
    """Return the spelling in which DNS names and IP addresses are compared."""
    try:
        return str(ipaddress.ip_address(host.strip("[]\n")))
    except ValueError:
        return host.lower()


def nodes_in(uris: Iterable[str]) -> frozenset[str]:
    """Return the node ids in these URIs, which may include :data:`ANY_NODE`."""
    return frozenset(uri.removeprefix(NODE_URI) for uri in uris if uri.startswith(NODE_URI))


def user_in(uris: Iterable[str]) -> str:
    """Return the user in these URIs, or "" if they name no user, several users or a node."""
    uris = list(uris)
    users = [unquote(uri.removeprefix(USER_URI)) for uri in uris if uri.startswith(USER_URI)]
    return users[0] if len(users) == 1 and not nodes_in(uris) else ""


def covers_node(nodes: frozenset[str], node_id: str) -> bool:
    """Return whether a certificate with these node ids is valid for this node."""
    return node_id in nodes or ANY_NODE in nodes


def set_default_directory(directory: Path, environ: Mapping[str, str]) -> Path:
    """Make this directory the default and return the link; raises OSError.

    ``secure new`` calls this. The link, ``~/.config/anchor/secure``, works from any working
    directory, never trusts a directory merely because it is the current one, and avoids a second
    copy of any secret. Deleting it removes the default.
    """
    link = _link(environ)
    if link is None:
        raise FileNotFoundError("this user's home directory is unknown")
    link.parent.mkdir(parents=True, mode=0o700, exist_ok=True)
    temporary = link.with_name(f".{link.name}.{os.getpid()}")
    temporary.symlink_to(directory.absolute(), target_is_directory=True)
    temporary.replace(link)
    return link


def linked_directory(environ: Mapping[str, str]) -> Path | None:
    """Return the directory that the link points to, if it contains a CA certificate."""
    link = _link(environ)
    return link.resolve() if link is not None and (link / CA_FILE).exists() else None


def find_default_directory(environ: Mapping[str, str]) -> Path | None:
    """Return the first default directory whose CA certificate is readable, or None.

    If ``ANCHOR_SECURE`` names a node's directory, as in a container, that takes precedence.
    """
    node_directory = environ.get("ANCHOR_SECURE")
    for directory in (Path(node_directory) if node_directory else None, _link(environ)):
        if directory is not None and os.access(directory / CA_FILE, os.R_OK):
            return directory
    return None


def _link(environ: Mapping[str, str]) -> Path | None:
    configuration = environ.get("XDG_CONFIG_HOME", "")
    try:
        base = Path(configuration) if configuration else Path("~/.config").expanduser()
    except RuntimeError:
        return None
    return base / "anchor" / "secure"
