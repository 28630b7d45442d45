"""Records etcd's administrative calls in the service, which gRPC and the JSON gateway share."""

from __future__ import annotations

import json
from functools import partial
from typing import TYPE_CHECKING

from anchor.api.auth.audit import current_actor
from anchor.etcd.errors import EtcdError
from anchor.security.access_policy import AUDITED_REQUIREMENTS, CALL_REQUIREMENTS, Requirement

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.auth.authorizer import Authorizer
    from anchor.etcd.gateway import AnyMessage
    from anchor.etcd.service import EtcdService

_MEMBER_IDS = frozenset({"ID", "targetID"})
_SECRETS = frozenset({"password", "hashedPassword"})


def audit_calls(service: EtcdService, authorizer: Authorizer) -> None:
    """Wrap the administrative methods of the service, so that each call is recorded."""
    for name, requirement in CALL_REQUIREMENTS.items():
        is_audited = requirement in AUDITED_REQUIREMENTS or requirement is Requirement.ACCOUNTS
        if is_audited and hasattr(service, name):  # The server does not offer the others.
            wrapper = _call_streaming if name == "snapshot" else _call_unary
            setattr(service, name, partial(wrapper, authorizer, name, getattr(service, name)))


def _call_streaming(
    authorizer: Authorizer, name: str, method: Callable[..., object], *arguments: object
) -> object:
    if not authorizer.access.is_open:
        authorizer.audit.record_action(current_actor(), f"etcd's call {name}", "started")
    return method(*arguments)


def _call_unary(
    authorizer: Authorizer, name: str, method: Callable[..., object], request: AnyMessage
) -> object:
    if authorizer.access.is_open:
        return method(request)
    action = f"etcd's call {name} {json.dumps(_arguments(request), default=list)}"
    record = partial(authorizer.audit.record_action, current_actor(), action)
    try:
        response = method(request)
    except BaseException as error:  # A cancelled call may still take effect.
        record(error.code.name if isinstance(error, EtcdError) else "UNKNOWN")
        raise
    if CALL_REQUIREMENTS[name] is not Requirement.ACCOUNTS:  # ``UserAdmin`` records what changed.
        record("OK")
    return response


def _arguments(request: AnyMessage) -> dict[str, object]:
    """Return the fields that are set, without passwords. Member IDs look as in etcdctl."""
    arguments: dict[str, object] = {}
    for field, value in request.ListFields():
        if field.message_type is not None:
            arguments[field.name] = _arguments(value)
        elif field.name in _MEMBER_IDS:
            arguments[field.name] = f"{value:x}"
        elif field.name not in _SECRETS:
            is_bytes = isinstance(value, bytes)
            arguments[field.name] = value.decode(errors="backslashreplace") if is_bytes else value
    return arguments
