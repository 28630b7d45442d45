"""Removes secrets from the documents of a support bundle.

The routes that a bundle reads return no values and no credentials by design. Three kinds of text
come from outside, though: the output of ``--backup-then``, the request bodies in the audit log, and
names, in which a client may have put a secret by mistake. The first two are removed entirely. In
the third, everything that looks like a secret is.
"""

from __future__ import annotations

import re

from anchor.security.tokens import TOKEN_PREFIX

_HIDDEN = "***"
_SECRETS = re.compile(
    r"(?<=the post-backup command failed: ).*"
    r"|-----BEGIN [A-Z ]*PRIVATE KEY-----.*"
    r"|AGE-SECRET-KEY-\w+"
    r"|(?<=://)[^\s/@]*:[^\s/]*(?=@)"  # the credentials in a URL
    r"|\b(?:AKIA|ASIA)[A-Z0-9]{16}\b"  # the ID of an AWS access key
    # Metric names have the same prefix as tokens, but no capital letter.
    rf"|{TOKEN_PREFIX}(?=[\w-]{{0,42}}[A-Z])[\w-]{{43,}}",
    re.DOTALL | re.ASCII,
)
_AUDITED_BODY = re.compile(r"(.*?: [A-Z]+ /\S*) (?!\d{3}$).*?((?:: \d+)?)", re.DOTALL)


def redact(content: object) -> object:
    """Return a copy of a JSON value without secrets."""
    if isinstance(content, str):
        return _SECRETS.sub(_HIDDEN, content)
    if isinstance(content, list):
        return [redact(each) for each in content]
    if not isinstance(content, dict):
        return content
    if content.get("kind") == "audit" and (
        match := _AUDITED_BODY.fullmatch(str(content.get("message")))
    ):
        content = content | {"message": match.expand(rf"\1 {_HIDDEN}\2")}
    return {redact(name): redact(value) for name, value in content.items()}
