"""Finds the tokens that an operator should replace or revoke.

From protocol 7 on, a token's *origin* says whether the cluster was open when it was created.
``doctor`` also names an older token, which has none, if ``auth enable`` is in effect or if it
predates the first administrator token of ``--secure``. ``auth enable`` revokes no token, because
clients may have received theirs in preparation.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.security.users import BY_ANYBODY, token_id

if TYPE_CHECKING:
    from anchor.documents import users as documents
    from anchor.security.users import Accounts, Token

NOTICE_SECONDS = 7 * 86_400
"""How long a token is reported before its expiry, and how long it is at least kept after it."""
_SHORT_LIVED_SECONDS = 86_400


def describe_token(token_hash: bytes, token: Token) -> documents.ListedToken:
    """Return a token as the HTTP API lists it."""
    return {
        "id": token_id(token_hash),
        "created": token.created,
        "expires": token.expires or None,
        "label": token.label,
        "origin": token.origin or None,
    }


def expiring_tokens(accounts: Accounts, now: float) -> list[bytes]:
    """Return the hashes of the tokens that expire soon, and then of those that just have."""
    tokens = accounts.tokens
    hashes = [each for each in tokens if abs(tokens[each].expires - now) <= NOTICE_SECONDS]
    return sorted(hashes, key=lambda each: (tokens[each].has_expired(now), tokens[each].expires))


def count_tokens_to_replace(accounts: Accounts, now: float) -> int:
    """Count the expiring tokens that deserve an alert.

    A short-lived token is meant to expire. Any other counts only from the last quarter of its life,
    so that its replacement does not count at once.
    """
    count = 0
    for token_hash in expiring_tokens(accounts, now):
        token = accounts.tokens[token_hash]
        ttl_seconds = token.expires - token.created
        if ttl_seconds > _SHORT_LIVED_SECONDS and token.expires - now <= ttl_seconds / 4:
            count += 1
    return count


def untrusted_tokens(accounts: Accounts, now: float) -> list[bytes]:
    """Return the hashes of the valid tokens that anybody may have created, administrators first.

    Before protocol 7, a token has no origin. After ``auth enable``, which records no time, each
    such token is suspect. With ``--secure``, it is suspect if it is older than the first
    administrator token, which is known as long as no token from a node's directory was revoked.
    """
    tokens, registered = accounts.tokens, accounts.registered_admin_hashes
    secure_since = min(
        (tokens[each].created if each in tokens else 0 for each in registered), default=0
    )

    def is_untrusted(token: Token) -> bool:
        if token.origin:
            return token.origin == BY_ANYBODY
        return accounts.is_auth_enabled or token.created < secure_since

    hashes = [
        token_hash
        for token_hash, token in tokens.items()
        if token_hash not in registered and is_untrusted(token) and not token.has_expired(now)
    ]
    hashes.sort(key=lambda each: tokens[each].created)
    return sorted(hashes, key=lambda each: tokens[each].user not in accounts.administrators)
