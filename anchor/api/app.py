"""The Falcon application: its middleware and error handler. ``routes.py`` has the routes.

Falcon serves the requests that the fast parser (``http/fast_parser.py``) does not accept.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING, cast

import falcon

from anchor.api.auth.audit import current_actor
from anchor.api.auth.audited_calls import audit_calls
from anchor.api.console import BrowserRedirect, rejection_page
from anchor.api.etcd_gateway import GatewayError, auth_error_for
from anchor.api.http.fast_parser import GATEWAY_CALLS, KEEP_ALIVE_ROUTE
from anchor.api.http.origin_policy import FOREIGN_PAGE, OriginPolicy
from anchor.api.http.responses import Problem, bad_request, method_not_allowed, send
from anchor.api.http.target import HOST, KEY_ROUTE
from anchor.api.http.wsgi import CERT_USER, JSON_BODY
from anchor.api.kv.single_key import METHODS, SingleKeyHandler
from anchor.api.limits import Limits
from anchor.api.net.accounting import HttpAccounting
from anchor.api.router import RawRouter
from anchor.api.routes import create_routes
from anchor.conventions.effects import Effect
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.gateway.encoding import encode_error
from anchor.etcd.gateway.paths import PATHS
from anchor.etcd.service import EtcdService
from anchor.event_loop.request_trace import current_message
from anchor.node.recorders.slow_requests import TOPIC, SlowLog, SlowRecorder
from anchor.replica.errors import NodeError
from anchor.security.access_policy import (
    AUDITED_REQUIREMENTS,
    CALL_REQUIREMENTS,
    Requirement,
    current_caller,
    meets_requirement,
)
from anchor.security.auth_header import parse_authorization
from anchor.settings import decode_message

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from falcon.routing import CompiledRouter

    from anchor.api.auth.audit import AuditLog
    from anchor.api.auth.authorizer import Authorizer
    from anchor.api.router import Endpoint, Route
    from anchor.api.store import ApiStore
    from anchor.etcd.methods import Service

type App = falcon.App[falcon.Request, falcon.Response]


def create_app(  # noqa: PLR0913, PLR0917 - components that the worker shares with the fast path
    store: ApiStore,
    limits: Limits | None = None,
    key_values: SingleKeyHandler | None = None,
    accounting: HttpAccounting | None = None,
    etcd: Service | None = None,
    origin_policy: OriginPolicy | None = None,
    *,
    has_console: bool = True,
) -> App:
    """Create the application."""
    limits = limits or Limits()
    accounting = accounting or accounting_for(store, limits)
    key_values = key_values or SingleKeyHandler(store, limits)
    etcd = etcd or etcd_service(store, limits)
    routes = create_routes(store, limits, key_values, accounting, etcd, has_console=has_console)
    _check_fast_path(routes)
    for route in routes:
        accounting.track(route.path, route.tracking)
    accounting.probe_paths = {route.path.encode() for route in routes if route.is_probe}
    app: App = falcon.App(
        # Falcon calls only ``find``, but its annotations say CompiledRouter.
        router=cast("CompiledRouter", RawRouter(routes)),
        middleware=[
            AuthMiddleware(store.authorizer),
            HostRequired(),
            origin_policy or OriginPolicy(),
            MessageHeader(),
            UnbufferedStreams(),
            accounting,
            *([BrowserRedirect()] if has_console else []),
        ],
    )
    app.add_error_handler(Exception, ErrorHandler(key_values, store.authorizer.audit))
    return app


def _check_fast_path(routes: Iterable[Route]) -> None:
    """Raise ValueError unless the fast parser's requests require exactly what the dispatcher does.

    The dispatcher only authenticates their callers, and consults no table, which would cost time.
    """
    requirements = [
        *((f"/v3/{call}", CALL_REQUIREMENTS.get(PATHS[call].name)) for call in GATEWAY_CALLS),
        *((r.path, r.requirement) for r in routes if r.path in {KEY_ROUTE, KEEP_ALIVE_ROUTE}),
    ]
    for path, requirement in requirements:
        if requirement is not Requirement.AUTHENTICATED:
            raise ValueError(
                f"{path} has the requirement {requirement}, but the fast path only authenticates "
                "its callers; remove it from the fast parser"
            )


def accounting_for(store: ApiStore, limits: Limits) -> HttpAccounting:
    """Create the accounting of HTTP requests, and let the node report the slow ones."""
    slow_log = SlowLog(limits.slow_threshold)
    store.admin.inspection.register(TOPIC, slow_log.report)
    return HttpAccounting(store.admin.load_meter, SlowRecorder(limits.slow_threshold, slow_log))


def etcd_service(store: ApiStore, limits: Limits) -> EtcdService:
    """Create the etcd service."""
    service = EtcdService(
        store,
        limits.request_timeout,
        limits.max_sessions,
        limits.max_value_bytes,
        user_admin=store.user_admin,
        progress_seconds=limits.watch_progress_interval,
        monitor=store.admin.limits,
    )
    audit_calls(service, store.authorizer)
    return service


class HostRequired:
    """Rejects an HTTP/1.1 request with a missing or malformed Host with 400 (RFC 9112 §3.2)."""

    def process_request(self, req: falcon.Request, _resp: falcon.Response) -> None:
        host = req.env.get("HTTP_HOST")
        if host is None and req.env.get("SERVER_PROTOCOL") == "HTTP/1.1":
            raise bad_request("the Host header is missing")
        if host is not None and HOST.fullmatch(host.encode("latin-1")) is None:
            raise bad_request("the Host header is not a host")


class UnbufferedStreams:
    """Tells nginx to pass streams on as they arrive. By default it waits for a full buffer."""

    def process_response(
        self, _req: falcon.Request, resp: falcon.Response, _resource: object, _succeeded: object
    ) -> None:
        if resp.stream is not None:
            resp.set_header("X-Accel-Buffering", "no")


class AuthMiddleware:
    """Middleware that authenticates the caller and checks the permission that the route needs."""

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer

    def process_request(self, req: falcon.Request, _resp: falcon.Response) -> None:
        """Identify the caller first, because error responses depend on who it is."""
        authorization = req.env.get("HTTP_AUTHORIZATION")
        token = parse_authorization(
            None if authorization is None else authorization.encode("latin-1")
        )
        self._authorizer.identify(token, req.env.get(CERT_USER))

    def process_resource(
        self,
        req: falcon.Request,
        _resp: falcon.Response,
        endpoint: Endpoint,
        params: Mapping[str, str],
    ) -> None:
        """Authorize the caller for the route. Raises a NodeError, or an etcd error below /v3."""
        if req.uri_template == KEY_ROUTE and req.method not in METHODS.split(", "):
            # other routes also report this before authorization
            raise method_not_allowed(req.method, METHODS)
        caller = current_caller.get()
        need = endpoint.requirements.get(req.method)
        # A session's id is a secret, so it must not appear in the log.
        description = f"{req.method} {req.uri_template if 'session' in params else req.path}"
        if need is not Requirement.CALL:
            is_discovery = req.path == "/status" and req.env.get("HTTP_X_CONSISTENCY") == "stale"
            self._authorizer.authorize(
                caller.token, caller.cert_user, need, description, allows_stale=is_discovery
            )
            if self._is_audited(need, req.method):
                req.context.audited_actor = current_actor()
        elif params["call"] in PATHS:  # an unknown path is reported to any caller
            need = CALL_REQUIREMENTS.get(PATHS[params["call"]].name)
            try:
                self._authorizer.authorize(caller.token, caller.cert_user, need, description)
            except NodeError as error:
                raise auth_error_for(params["call"], error, caller.token) from None
        req.context.need = need

    def _is_audited(self, need: Requirement | None, method: str) -> bool:
        if need is Requirement.ACCOUNTS:
            return method not in {"GET", "HEAD"}
        return need in AUDITED_REQUIREMENTS and not self._authorizer.access.is_open

    def process_response(
        self, req: falcon.Request, resp: falcon.Response, _resource: object, _succeeded: object
    ) -> None:
        """Audit administrative requests, and end a status stream when its permission is revoked."""
        need = getattr(req.context, "need", None)
        if actor := getattr(req.context, "audited_actor", None):
            # An invalid body may hold anything, such as a password.
            is_invalid = resp.status_code == HTTPStatus.BAD_REQUEST
            body = b"" if is_invalid else req.env.get(JSON_BODY, b"")
            action = f"{req.method} {req.path} {body.decode(errors='replace')}".rstrip()
            self._authorizer.audit.record_action(actor, action, resp.status_code)
        elif resp.stream is not None and need is Requirement.STATE:
            chunks = cast("Iterable[bytes]", resp.stream)
            resp.stream = AuthorizedStream(chunks, self._authorizer)


class AuthorizedStream:
    """A response stream that ends when the caller loses the permission to see the state."""

    def __init__(self, chunks: Iterable[bytes], authorizer: Authorizer) -> None:
        self._chunks = chunks
        self._authorizer = authorizer

    def __iter__(self) -> Iterator[bytes]:
        for chunk in self._chunks:
            permissions = self._authorizer.permissions()
            if not meets_requirement(permissions, Requirement.STATE, current_caller.get().name):
                return
            yield chunk

    def close(self) -> None:
        """Close the underlying stream."""
        close = getattr(self._chunks, "close", None)
        if close is not None:
            close()


class ErrorHandler:
    """Converts every exception to an error response."""

    def __init__(self, key_values: SingleKeyHandler, audit: AuditLog) -> None:
        self._key_values = key_values
        self._audit = audit

    def __call__(
        self, req: falcon.Request, resp: falcon.Response, error: Exception, _params: object
    ) -> None:
        if isinstance(error, Problem) and error.code == FOREIGN_PAGE:
            self._audit.record_denial(FOREIGN_PAGE, str(error), "a browser")
            if req.path in {"/", "/ui", "/ui/"} and "text/html" in req.accept:  # the console
                send(rejection_page(error), resp)
                return
        send(self._key_values.error_response(error, is_read=req.method in {"GET", "HEAD"}), resp)
        # A frame that holds the error in a variable forms a cycle with it, and keeps the body.
        error.__traceback__ = error.__context__ = error.__cause__ = None


class MessageHeader:
    """Middleware that attaches the request's message to its writes, or rejects an invalid one."""

    def process_resource(
        self,
        req: falcon.Request,
        _resp: falcon.Response,
        _resource: object,
        params: Mapping[str, str],
    ) -> None:
        field = req.env.get("HTTP_X_MESSAGE")
        try:
            current_message.set(decode_message(field.encode("latin-1")) if field else "")
        except ValueError as error:
            if "call" in params:  # etcd's JSON gateway
                detail = Effect.NONE.explain(f"X-Message: {error}")
                raise GatewayError(EtcdError(Code.INVALID_ARGUMENT, detail), encode_error) from None
            raise Problem(400, "bad_message", str(error)).at("X-Message") from None
