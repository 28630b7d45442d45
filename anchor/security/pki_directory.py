"""The directory that ``secure new`` creates: a CA, and one subdirectory to copy to each node.

Only renewal overwrites existing files. Each new directory appears atomically.
"""

from __future__ import annotations

import hashlib
import os
import secrets
import shutil
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.security import names
from anchor.security.certificates import CERTIFICATE_DAYS, Authority, Pair, renewed
from anchor.security.tokens import TOKEN_BEGINS

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

ANY_NODE_FOLDER = "any-node"

Contents = dict[str, bytes]


class FolderError(Exception):
    """The operation failed. The message gives the reason and a hint."""


def create(directory: Path, nodes: Mapping[str, Iterable[str]]) -> list[Path]:
    """Create a CA, the administrator token and a directory per node (``nodes``: hosts by id)."""
    if directory.exists() and (not directory.is_dir() or any(directory.iterdir())):
        raise FolderError(f"{directory} already exists; add to it with secure add, or name another")
    authority = Authority.new()
    _appear(
        directory,
        {
            names.AUTHORITY_FILE: authority.pair.certificate,
            names.AUTHORITY_KEY_FILE: authority.pair.key,
            **_administrator(),
        },
    )
    return add(directory, nodes)


def _administrator() -> Contents:
    """Generate an administrator token, and the hash that nodes are given."""
    token = TOKEN_BEGINS + secrets.token_urlsafe(32)
    admin_hash = hashlib.sha256(token.encode()).hexdigest()
    return {
        names.ADMIN_TOKEN_FILE: f"{token}\n".encode(),
        names.ADMIN_HASH_FILE: f"{admin_hash}\n".encode(),
    }


def add(
    directory: Path, nodes: Mapping[str, Iterable[str]], users: Iterable[str] = ()
) -> list[Path]:
    """Create directories for more nodes and users, and return their paths."""
    authority = _authority_in(directory)
    made: dict[Path, Contents] = {}
    for node_id, hosts in nodes.items():
        folder = directory / (ANY_NODE_FOLDER if node_id == names.ANY_NODE else node_id)
        made[folder] = _files_of(authority, authority.for_node(node_id, hosts), names.NODE_FILES)
        made[folder][names.ADMIN_HASH_FILE] = (directory / names.ADMIN_HASH_FILE).read_bytes()
    for user in users:
        pair = authority.for_user(user)
        made[directory / f"user-{user}"] = _files_of(authority, pair, names.USER_FILES)
    for folder in made:
        if folder.exists():
            raise FolderError(f"{folder} already exists; renew it with secure renew {directory}")
    for folder, contents in made.items():
        _appear(folder, contents)
    return list(made)


def renew(directory: Path) -> list[Path]:
    """Replace the certificate and key in every subdirectory, keeping the names."""
    authority = _authority_in(directory)
    done = []
    for certificate_name, key_name in (names.NODE_FILES, names.USER_FILES):
        for old in sorted(directory.glob(f"*/{certificate_name}")):
            try:
                pair = renewed(authority, old.read_bytes())
            except ValueError as error:
                why = f"{old} cannot be renewed: {error}; remove {old.parent}, and add it again"
                raise FolderError(why) from None
            # The key first. A node that reloads now finds a mismatch and tries again later.
            _replace(old.parent / key_name, pair.key)
            _replace(old, pair.certificate)
            done.append(old.parent)
    if not done:
        raise FolderError(
            f"{directory} has no subdirectory with a certificate; create one with secure add"
        )
    return done


def replace_administrator(directory: Path) -> list[Path]:
    """Create a new administrator token and write its hash to every node directory here.

    ``directory`` may itself be a node's directory, so that an operator with access to the machine
    can recover. It may also be a new directory, for nodes whose certificates are elsewhere.
    """
    folders = [old.parent for old in sorted(directory.glob(f"*/{names.ADMIN_HASH_FILE}"))]
    made = _administrator()
    if not directory.exists():
        _appear(directory, made)
        return [directory]
    known = names.ADMIN_HASH_FILE, names.NODE_FILES[0]
    if not (folders or any((directory / name).exists() for name in known)):
        raise FolderError(f"{directory} has no node certificate; use the output of secure new")
    for name, content in made.items():
        _replace(directory / name, content)
    for folder in folders:
        _replace(folder / names.ADMIN_HASH_FILE, made[names.ADMIN_HASH_FILE])
    return folders or [directory]


def _files_of(authority: Authority, pair: Pair, files: tuple[str, str]) -> Contents:
    return {
        names.AUTHORITY_FILE: authority.pair.certificate,
        files[0]: pair.certificate,
        files[1]: pair.key,
    }


def _authority_in(directory: Path) -> Authority:
    paths = directory / names.AUTHORITY_FILE, directory / names.AUTHORITY_KEY_FILE
    try:
        authority = Authority.load(Pair(*(path.read_bytes() for path in paths)))
    except FileNotFoundError as error:
        raise FolderError(f"{error.filename} is missing; use the output of secure new") from None
    except ValueError as error:
        raise FolderError(f"{paths[0]} and {paths[1]} cannot be used: {error}") from None
    if authority.expires_at <= datetime.now(UTC):
        raise FolderError(
            f"the CA certificate {paths[0]} expired on {authority.expires_at:%Y-%m-%d}, so nodes "
            "would reject what it signs; create a new CA in another directory with secure new"
        )
    return authority


def ca_expiry_warning(directory: Path) -> str:
    """Return a warning if the CA expires before the certificates that it signs today."""
    expires_at = _authority_in(directory).expires_at
    if expires_at >= datetime.now(UTC) + timedelta(days=CERTIFICATE_DAYS):
        return ""
    return (
        f"The CA expires on {expires_at:%Y-%m-%d}, and these certificates stop working then.\n"
        "Replace the CA before that date: see anchor.pyz help security."
    )


def _appear(directory: Path, contents: Contents) -> None:
    """Atomically create a directory with these files."""
    directory.parent.mkdir(parents=True, exist_ok=True)
    unfinished = Path(tempfile.mkdtemp(prefix=f".{directory.name}-", dir=directory.parent))
    try:
        for name, content in contents.items():
            _write(unfinished / name, content)
        unfinished.rename(directory)
    except OSError:
        shutil.rmtree(unfinished, ignore_errors=True)
        raise


def _replace(path: Path, content: bytes) -> None:
    new = path.with_name(f".{path.name}.new")
    new.unlink(missing_ok=True)
    _write(new, content)
    new.replace(path)


def _write(path: Path, content: bytes) -> None:
    """Write and fsync a new file. Only certificates are readable by other users."""
    mode = 0o644 if path.name.strip(".").removesuffix(".new").endswith(".crt") else 0o600
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with os.fdopen(file, "wb") as opened:
        opened.write(content)
        opened.flush()
        os.fsync(file)
