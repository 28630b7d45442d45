"""Shows how access has changed since a restored point, and chooses the records to restore.

The list is never shortened, because the line that matters may be an intruder's.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.cli.terminal.errors import print_error, print_note
from anchor.cli.terminal.output import ask, may_ask
from anchor.conventions.text import printable
from anchor.security.issuers import key_ids
from anchor.security.permissions import ALL_KEYS, combine_permissions, is_single_key, prefix_range
from anchor.security.users import (
    AUTH_ENABLED,
    BLOCKED,
    ENTERED,
    FORMER_ISSUER,
    IDENTITY,
    IMPLIED_ROOT,
    ISSUER,
    REMOVED,
    REMOVED_NODE,
    ROLE,
    TOKEN,
    USER,
    Accounts,
    hash_token,
    token_id,
)
from anchor.storage import StorageError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.backup.replay.access_choice import AccessChoice, Records
    from anchor.backup.replay.restore import Sequel
    from anchor.fsm import KeyRange
    from anchor.security.issuers import Issuer
    from anchor.security.permissions import Permissions

_KNOWN_RECORDS = (
    USER, IDENTITY, REMOVED, ROLE, TOKEN, ENTERED, AUTH_ENABLED, IMPLIED_ROOT,
    ISSUER, FORMER_ISSUER, BLOCKED, REMOVED_NODE,
)  # fmt: skip


def choose_records(access: AccessChoice, users: str | None) -> Records:
    """Return the records that ``--users`` selects. Raises StorageError if the user declines."""
    heading = f"these later changes of access, from cluster {access.latest_cluster}:"
    if users == "old":
        if changes := describe_changes(access.old, access.latest):
            print_note("\n  ".join([f"The restore undoes {heading}", *changes]))
        at_point, old = (Accounts.load(0, each).issuers for each in (access.at_point, access.old))
        for name in sorted(at_point.keys() - old.keys()):
            print_error(
                f"warning: the restore leaves out the issuer {name}, because it was removed or "
                "lost a key later; its users stay, and 'issuer add' trusts it again"
            )
        return access.old
    if changes := describe_changes(access.at_point, access.latest):
        print_note("\n  ".join([f"The restore keeps {heading}", *changes]))
    if changes and users is None:
        print_error("warning: if an intruder may have made any of them, restore with --users=old")
        if may_ask() and not ask("Keep these changes?"):
            raise StorageError("the restore was not confirmed; pass --users=old or --users=latest")
    return access.latest


def check_nothing_returns(sequel: Sequel) -> None:
    """Raise StorageError if a backup's own records may give access that was taken away later."""
    if returning := [*returning_access(sequel.access)]:
        print_note("\n  ".join(["This access has ended since the backup:", *returning]))
        problem = "the backup would bring back that access"
    elif sequel.access.at_point and not sequel.is_complete:
        problem = "the backup may bring back access, because later changes cannot be read"
    else:
        return
    raise StorageError(
        f"{problem}; pass --users=latest to keep the later changes of access, or --users=old to "
        "undo them, as after a break-in"
    )


def returning_access(access: AccessChoice) -> Iterator[str]:
    """Yield a line for everything that the old records allow, and the latest ones do not."""
    at_point, old, new = (Accounts.load(0, e) for e in (access.at_point, access.old, access.latest))
    if new.is_auth_enabled and not old.is_auth_enabled:
        yield "clients without credentials: everything"
    for name, issuer in sorted(old.issuers.items()):
        if not _accepts_all(new.issuers[name], issuer):
            yield printable(f"issuer {name}: its former settings")
    for name, user in sorted(old.users.items()):
        if name not in new.users:
            # The removal has revoked the user's tokens and certificates, if it was recorded.
            is_recorded = old.removed_ms(name) > at_point.removed_ms(name)
            if user.has_password or _may_use_jwts(old, name) or not is_recorded:
                yield printable(f"user {name}: everything, because it was removed")
            continue
        if user.has_password and user.password != new.users[name].password:
            yield printable(f"user {name}: its former password")
        before, after = (combine_permissions(each.grants_of(name)) for each in (old, new))
        if combine_permissions([before, after]) != after:
            lost = {"admin"} if before.administers else _grants(before) - _grants(after)
            yield printable(f"user {name}: {', '.join(sorted(lost))}")


def _may_use_jwts(accounts: Accounts, name: str) -> bool:
    """Return whether this is a person or a group of a trusted issuer, and is not blocked."""
    prefixes = tuple(issuer + separator for issuer in accounts.issuers for separator in ":/")
    return name.startswith(prefixes) and not accounts.is_blocked(name)


def _accepts_all(new: Issuer, old: Issuer) -> bool:
    """Return whether ``new`` accepts every JWT that ``old`` does, and for the same user."""
    if old.pinned_keys:
        has_keys = all(key in new.pinned_keys for key in old.pinned_keys)
    else:
        has_keys = not new.pinned_keys and new.ca == old.ca
    has_audiences = {*old.audiences} <= {*new.audiences}
    return has_keys and has_audiences and new == replace(old, audiences=new.audiences)


def describe_changes(old: Records, new: Records) -> list[str]:
    """Return a line for each user, role, token, issuer and other record that differs."""
    before, after = Accounts.load(0, old), Accounts.load(0, new)
    lines = []
    if before.is_auth_enabled != after.is_auth_enabled:
        lines.append(f"authentication: {'enabled' if after.is_auth_enabled else 'disabled'}")
    for name in sorted({*before.users, *after.users}):
        changes = "; ".join(_user_changes(before, after, name))
        if changes:
            lines.append(f"user {name}: {changes}")
    lines += [
        f"name {name}: {'blocked' if after.is_blocked(name) else 'unblocked'}"
        for name in sorted({*before.blocked_names()} ^ {*after.blocked_names()})
    ]
    for name in sorted({*before.roles, *after.roles}):
        grants = (_grants(e.roles[name]) if name in e.roles else None for e in (before, after))
        if changes := "; ".join(_grant_changes(*grants)):
            lines.append(f"role {name}: {changes}")
    for name in sorted({*before.issuers, *after.issuers}):
        settings = (
            _settings(e.issuers[name]) if name in e.issuers else None for e in (before, after)
        )
        if changes := "; ".join(_grant_changes(*settings)):
            lines.append(f"issuer {name}: {changes}")
    lines += sorted(
        f"token of {token.user}: {token_id(key)} {'added' if key in after.tokens else 'revoked'}"
        for key, token in before.tokens.items() ^ after.tokens.items()
    )
    others = {name for name, _ in old.items() ^ new.items() if not name.startswith(_KNOWN_RECORDS)}
    lines += [f"record {_text(name)}: changed" for name in sorted(others)]
    return [*map(printable, lines)]


def _user_changes(before: Accounts, after: Accounts, name: str) -> Iterator[str]:
    old, new = before.users.get(name), after.users.get(name)
    if old and new and before.identity_of(name) != after.identity_of(name):
        yield "removed and added again"
    grants = (_grants(each.grants, each.roles) if each else None for each in (old, new))
    yield from _grant_changes(*grants)
    if old and new and old.password != new.password:
        yield "password changed"
    if new and before.removed_ms(name) != after.removed_ms(name):
        yield "earlier certificates revoked"


def _grant_changes(old: set[str] | None, new: set[str] | None) -> Iterator[str]:
    """None stands for a user, role or issuer that does not exist."""
    if new is None:
        yield "removed"
        return
    if old is None:
        yield "added"
        old = set()
    for change, grants in (("gains", new - old), ("loses", old - new)):
        if grants:
            yield f"{change} {', '.join(sorted(grants))}"


def _grants(grants: Permissions, roles: tuple[str, ...] = ()) -> set[str]:
    flags = {"admin": grants.administers, "state": grants.sees_state, "compact": grants.compacts}
    return {
        *(name for name, is_granted in flags.items() if is_granted),
        *(f"read {_range_text(each)}" for each in grants.reads),
        *(f"write {_range_text(each)}" for each in grants.writes),
        *(f"role {each}" for each in roles),
    }


def _settings(issuer: Issuer) -> set[str]:
    """Keys and CAs come with a digest, because an intruder can choose a key's ID."""

    def digest(value: object) -> str:
        return token_id(hash_token(repr(value).encode()))

    keys = zip(key_ids(issuer.pinned_keys), issuer.pinned_keys, strict=True)
    return {
        f"URL {issuer.url}",
        f"name claim {issuer.name_claim}",
        f"groups claim {issuer.groups_claim}",
        *(f"audience {each}" for each in issuer.audiences),
        *(f"key {key_id} ({digest(key)})" for key_id, key in keys),
        *([f"CA {digest(issuer.ca)}"] if issuer.ca else []),
    }


def _range_text(key_range: KeyRange) -> str:
    start, end = key_range
    if key_range == ALL_KEYS:
        return "all keys"
    if is_single_key(key_range):
        return f"key {_text(start)}"
    if key_range == prefix_range(start):
        return f"prefix {_text(start)}"
    return f"from {_text(start)} to {'the end' if end is None else _text(end)}"


def _text(name: bytes) -> str:
    return name.decode(errors="backslashreplace")
