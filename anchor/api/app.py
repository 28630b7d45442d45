"""The Falcon application: routes, middleware and thin resources.

Falcon serves the requests that the fast parser (``http/fast_parser.py``) does not accept.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, TypeAlias, cast
from urllib.parse import unquote_to_bytes

import falcon

from anchor.api.admin.backup import BackupConfirmResource, BackupResource
from anchor.api.admin.compaction import CompactResource
from anchor.api.admin.events import EventsResource
from anchor.api.admin.health import (
    EtcdHealthResource,
    HealthResource,
    VersionResource,
    liveness_checks,
)
from anchor.api.admin.index import IndexResource
from anchor.api.admin.membership import (
    JoinResource,
    LeaderResource,
    MembersResource,
    PromoteResource,
    RemoveResource,
)
from anchor.api.admin.metrics import MetricsResource
from anchor.api.admin.users import TokenResource, UserResource, UsersResource, UserTokensResource
from anchor.api.admin.whoami import WhoAmIResource
from anchor.api.admin.witness import WitnessResetResource, WitnessResource
from anchor.api.auth.audit import AuditLog
from anchor.api.auth.authorized_store import AuthorizedStore
from anchor.api.console import add_console
from anchor.api.diagnostics.bench import BenchResource
from anchor.api.diagnostics.cluster import ClusterResource
from anchor.api.diagnostics.doctor import DoctorResource
from anchor.api.diagnostics.du import UsageResource
from anchor.api.diagnostics.http_load import HttpLoad
from anchor.api.diagnostics.sessions import SessionListing
from anchor.api.diagnostics.slow import SlowResource
from anchor.api.diagnostics.top import TopResource
from anchor.api.etcd_gateway import GatewayResource, UnaryGateway, V2Resource, auth_error_for
from anchor.api.history.routes import DiffResource, HistoryResource, RevisionResource
from anchor.api.http.fast_parser import GATEWAY_ROUTE
from anchor.api.http.key_path import HOST, KEY_PREFIX, KEY_ROUTE, origin_form
from anchor.api.http.origin_policy import FOREIGN_PAGE, OriginPolicy
from anchor.api.http.responses import (
    Problem,
    bad_request,
    json_response,
    method_not_allowed,
    not_found,
    send,
)
from anchor.api.http.wsgi import (
    CERT_USER,
    JSON_BODY,
    read_json_body,
    read_request_body,
    request_headers,
)
from anchor.api.kv.collection import KeysResource
from anchor.api.kv.locks import LocksResource
from anchor.api.kv.message import MessageHeader
from anchor.api.kv.queries import KeyQueries
from anchor.api.kv.single_key import METHODS, SingleKeyHandler, value_too_large
from anchor.api.kv.transactions import TransactionResource
from anchor.api.kv.watch import WatchResource
from anchor.api.limits import Limits
from anchor.api.net.request_counters import RequestCounters
from anchor.api.net.response_budget import within_budget
from anchor.api.net.watch_limit import WatchLimit
from anchor.api.openapi.route import OpenApiResource
from anchor.api.sessions import Sessions
from anchor.etcd.gateway import PATHS
from anchor.etcd.service import EtcdService
from anchor.replica.errors import NodeError
from anchor.security.access_policy import (
    AUDITED_REQUIREMENTS,
    CALL_REQUIREMENTS,
    Requirement,
    current_caller,
    meets_requirement,
    route_requirement,
)
from anchor.security.tokens import parse_authorization

if TYPE_CHECKING:
    from falcon.routing import CompiledRouter

    from anchor.api.auth.authorizer import Authorizer
    from anchor.api.auth.user_admin import UserAdmin
    from anchor.api.store import Store
    from anchor.etcd.methods import Service

App: TypeAlias = "falcon.App[falcon.Request, falcon.Response]"
Responder = Callable[..., None]


def create_app(  # noqa: PLR0913, PLR0917 - components that the worker shares with the fast path
    store: Store,
    limits: Limits | None = None,
    key_values: SingleKeyHandler | None = None,
    counters: RequestCounters | None = None,
    etcd: Service | None = None,
    origin_policy: OriginPolicy | None = None,
    *,
    has_console: bool = True,
) -> App:
    """Create the application. It authorizes requests if the store does."""
    limits = limits or Limits()
    counters = counters or RequestCounters()
    key_values = key_values or SingleKeyHandler(store, limits)
    # Falcon accepts any object with these two methods, but its annotations say CompiledRouter.
    watch_limit = counters.watch_limit = WatchLimit(limits.max_watches)
    queries = KeyQueries(store, limits, key_values, watch_limit)
    router = cast("CompiledRouter", RawRouter(KeyResource(key_values, queries, limits)))
    authorizer = store.authorizer if isinstance(store, AuthorizedStore) else None
    audit = AuditLog(store.events) if authorizer is None else authorizer.audit
    auth_middleware = [] if authorizer is None else [AuthMiddleware(authorizer)]
    app: App = falcon.App(
        router=router,
        middleware=[
            *auth_middleware,
            HostRequired(),
            origin_policy or OriginPolicy(),
            MessageHeader(),
            counters,
            HttpLoad(store.load_meter),
        ],
    )
    app.add_route("/", IndexResource(store))
    app.add_route("/kv", KeysResource(store, limits))
    app.add_route("/locks", LocksResource(store, limits))
    app.add_route("/watch", WatchResource(store, limits, watch_limit))
    app.add_route("/history", HistoryResource(store, limits))
    app.add_route("/diff", DiffResource(store, limits))
    app.add_route("/revision", RevisionResource(store, limits))
    app.add_route("/txn", TransactionResource(store, limits))
    app.add_route("/compact", CompactResource(store, limits))
    app.add_route("/status", StatusResource(store))
    app.add_route("/whoami", WhoAmIResource(authorizer))
    events = EventsResource(store)
    app.add_route("/events", events)
    app.add_route("/metrics", MetricsResource(store, counters, events.subscribers, audit.denials))
    app.add_route("/snapshot", BackupResource(store, limits))
    sessions = Sessions(store, limits)
    app.add_route("/sessions", SessionsResource(sessions, SessionListing(store, limits), limits))
    app.add_route("/sessions/{session}", SessionResource(sessions))
    app.add_route("/sessions/{session}/keepalive", KeepAliveResource(sessions, limits))
    app.add_route("/livez", HealthResource(liveness_checks))
    app.add_route("/readyz", HealthResource(store.health))
    app.add_route("/livez/{name}", HealthResource(liveness_checks))
    app.add_route("/readyz/{name}", HealthResource(store.health))
    app.add_route("/health", EtcdHealthResource(store, limits.request_timeout))
    app.add_route("/version", VersionResource())
    app.add_route("/openapi.json", OpenApiResource())
    etcd = etcd or etcd_service(store, limits)
    unary = UnaryGateway(etcd, key_values.error_response, store.load_meter)
    gateway = GatewayResource(etcd, unary, watch_limit)
    app.add_route(GATEWAY_ROUTE, gateway)
    app.add_route("/v3beta/{call:path}", gateway)
    app.add_route("/v2/{path:path}", V2Resource())
    _add_diagnostic_routes(app, store, limits)
    _add_membership_routes(app, store, limits)
    if isinstance(store, AuthorizedStore):
        _add_user_routes(app, store.user_admin, limits)
    if has_console:
        add_console(app)
    app.add_error_handler(Exception, ErrorHandler(key_values, audit))
    return app


def etcd_service(store: Store, limits: Limits) -> EtcdService:
    """Create the etcd service, with users and roles if the store authorizes requests."""
    user_admin = store.user_admin if isinstance(store, AuthorizedStore) else None
    return EtcdService(
        store,
        limits.request_timeout,
        limits.max_sessions,
        limits.max_value_bytes,
        user_admin,
        progress_seconds=limits.watch_progress_interval,
    )


def _add_diagnostic_routes(app: App, store: Store, limits: Limits) -> None:
    app.add_route("/cluster", ClusterResource(store))
    app.add_route("/du", UsageResource(store, limits))
    app.add_route("/top", TopResource(store))
    app.add_route("/slow", SlowResource(store))
    app.add_route("/doctor", DoctorResource(store))
    app.add_route("/bench", BenchResource(store, limits))


def _add_membership_routes(app: App, store: Store, limits: Limits) -> None:
    app.add_route("/join", JoinResource(store, limits))
    app.add_route("/remove", RemoveResource(store, limits))
    app.add_route("/members", MembersResource(store, limits))
    app.add_route("/members/{member_id}/promote", PromoteResource(store, limits))
    app.add_route("/leader", LeaderResource(store, limits))
    app.add_route("/backup/confirm", BackupConfirmResource(store))
    app.add_route("/witness", WitnessResource(store, limits))
    app.add_route("/witness/reset", WitnessResetResource(store, limits))


def _add_user_routes(app: App, user_admin: UserAdmin, limits: Limits) -> None:
    """Add the routes for users and tokens, which exist only with authorization."""
    app.add_route("/users", UsersResource(user_admin))
    app.add_route("/users/{name}", UserResource(user_admin, limits))
    app.add_route("/users/{name}/tokens", UserTokensResource(user_admin, limits))
    app.add_route("/tokens/{token_id}", TokenResource(user_admin))


class RawRouter:
    """Routes by the raw request target; Falcon's own router sees only the decoded one.

    The server must provide ``RAW_URI``, as Gunicorn and Falcon's test client do. Any method that a
    resource lacks, even an unknown one, gets 405 with an Allow header.
    """

    def __init__(self, keys: KeyResource) -> None:
        self._keys = keys
        self._key_methods = AnyMethod(within_budget(keys.on_any))
        self._routes: dict[bytes, tuple[object, Methods, str]] = {}
        self._patterns: list[tuple[re.Pattern[bytes], object, Methods, str]] = []

    def add_route(self, uri_template: str, resource: object, **_: object) -> None:
        """Register a resource for a path.

        ``{name}`` matches a segment, which is percent-decoded. ``{name:path}`` matches the rest.
        """
        pattern, names = re.subn(r"\\\{(\w+)\\\}", r"(?P<\1>[^/]+)", re.escape(uri_template))
        pattern, wildcards = re.subn(r"\\\{(\w+):path\\\}", r"(?P<\1>.+)", pattern)
        if names or wildcards:
            exact = re.compile(pattern.encode())
            self._patterns.append((exact, resource, Methods(resource), uri_template))
        else:
            self._routes[uri_template.encode()] = (resource, Methods(resource), uri_template)

    def find(
        self, _uri: str, req: falcon.Request
    ) -> tuple[object, Methods | AnyMethod, dict[str, Any], str] | None:
        """Return the resource, its responders, the path parameters and the template."""
        target = origin_form(req.env["RAW_URI"].encode("latin-1"))
        if target.startswith(KEY_PREFIX):
            return (self._keys, self._key_methods, {"target": target}, KEY_ROUTE)
        path = target.partition(b"?")[0]
        route = self._routes.get(path)
        if route is not None:
            return (*route[:2], {}, route[2])
        for pattern, resource, methods, uri_template in self._patterns:
            if found := pattern.fullmatch(path):
                decode = bytes if uri_template.endswith(":path}") else unquote_to_bytes
                names = {
                    name: decode(raw).decode("latin-1") for name, raw in found.groupdict().items()
                }
                return (resource, methods, names, uri_template)
        if target == b"*" or req.method == "CONNECT":
            raise method_not_allowed(req.method, "GET, HEAD, PUT, POST, DELETE")
        raise not_found("there is no such route")


class Methods(dict[str, Responder]):
    """A resource's responders by HTTP method. HEAD uses the responder of GET."""

    def __init__(self, resource: object) -> None:
        named = {
            method: getattr(resource, f"on_{method.lower()}", None)
            for method in ("GET", "PUT", "POST", "DELETE")
        }
        super().__init__({name: responder for name, responder in named.items() if responder})
        if "GET" in self:
            self["HEAD"] = self["GET"]
            self["GET"] = within_budget(self["GET"])

    def __missing__(self, method: str) -> Responder:
        raise method_not_allowed(method, ", ".join(self))


class AnyMethod(dict[str, Responder]):
    """Maps every HTTP method to the same responder."""

    def __init__(self, responder: Responder) -> None:
        super().__init__()
        self._responder = responder

    def __missing__(self, method: str) -> Responder:
        return self._responder


class HostRequired:
    """Rejects an HTTP/1.1 request with a missing or malformed Host with 400 (RFC 9112 §3.2)."""

    def process_request(self, req: falcon.Request, _resp: falcon.Response) -> None:
        host = req.env.get("HTTP_HOST")
        if host is None and req.env.get("SERVER_PROTOCOL") == "HTTP/1.1":
            raise bad_request("the Host header is missing")
        if host is not None and HOST.fullmatch(host.encode("latin-1")) is None:
            raise bad_request("the Host header is not a host")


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
        self._authorizer.identify(token, req.env.get(CERT_USER, ""))

    def process_resource(
        self,
        req: falcon.Request,
        _resp: falcon.Response,
        _resource: object,
        params: Mapping[str, str],
    ) -> None:
        """Authorize the caller for the route. Raises a NodeError, or an etcd error below /v3."""
        if req.uri_template == KEY_ROUTE and req.method not in METHODS.split(", "):
            # other routes also report this before authorization
            raise method_not_allowed(req.method, METHODS)
        caller = current_caller.get()
        need = route_requirement(req.uri_template or "", req.method)
        # A session's id is a secret, so it must not appear in the log.
        description = f"{req.method} {req.uri_template if 'session' in params else req.path}"
        if need is not Requirement.CALL:
            self._authorizer.authorize(caller.token, caller.cert_user, need, description)
        elif params["call"] in PATHS:  # an unknown path is reported to any caller
            need = CALL_REQUIREMENTS.get(PATHS[params["call"]].name)
            try:
                self._authorizer.authorize(caller.token, caller.cert_user, need, description)
            except NodeError as error:
                raise auth_error_for(params["call"], error, caller.token) from None
        req.context.need = need

    def process_response(
        self, req: falcon.Request, resp: falcon.Response, _resource: object, _succeeded: object
    ) -> None:
        """Audit administrative requests, and end a status stream when its permission is revoked."""
        need = getattr(req.context, "need", None)
        # ``UserAdmin`` audits the changes of users that come through the etcd API.
        is_change = req.method not in {"GET", "HEAD"} and not req.path.startswith("/v3")
        if need in AUDITED_REQUIREMENTS or (need is Requirement.ACCOUNTS and is_change):
            audit_detail = req.env.get(JSON_BODY, b"").decode(errors="replace")
            self._authorizer.audit.record_action(
                f"{req.method} {req.path} {audit_detail}".rstrip(), resp.status_code
            )
        elif resp.stream is not None and need is Requirement.STATE:
            chunks = cast("Iterable[bytes]", resp.stream)
            resp.stream = AuthorizedStream(chunks, self._authorizer, Requirement.STATE)


class AuthorizedStream:
    """A response stream that ends when the caller loses the required permission."""

    def __init__(self, chunks: Iterable[bytes], authorizer: Authorizer, need: Requirement) -> None:
        self._chunks = chunks
        self._authorizer = authorizer
        self._need = need

    def __iter__(self) -> Iterator[bytes]:
        for chunk in self._chunks:
            if not meets_requirement(
                self._authorizer.permissions(), self._need, current_caller.get().name
            ):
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
        self, _req: falcon.Request, resp: falcon.Response, error: Exception, _params: object
    ) -> None:
        if isinstance(error, Problem) and error.code == FOREIGN_PAGE:
            self._audit.record_denial(FOREIGN_PAGE, str(error), "a browser")
        send(self._key_values.error_response(error), resp)


class KeyResource:
    """``/kv/{key}``: delegates to :class:`SingleKeyHandler`, as the fast path does."""

    def __init__(self, key_values: SingleKeyHandler, queries: KeyQueries, limits: Limits) -> None:
        self._key_values = key_values
        self._queries = queries
        self._limit = limits.max_value_bytes

    def on_any(self, req: falcon.Request, resp: falcon.Response, target: bytes) -> None:
        if req.method not in {"GET", "HEAD"}:
            reject_partial_write(req)
        elif b"?" in target:
            send(self._queries(target, request_headers(req.env), req.env), resp)
            return
        response = self._key_values.handle(
            req.method.encode(),
            target,
            request_headers(req.env),
            lambda: read_request_body(req, value_too_large(self._limit), self._limit),
        )
        send(response, resp)


class SessionsResource:
    """``/sessions``: lists the sessions, or opens one."""

    def __init__(self, sessions: Sessions, listing: SessionListing, limits: Limits) -> None:
        self.on_get = listing
        self._sessions = sessions
        self._limit = limits.max_json_bytes

    def on_post(self, req: falcon.Request, resp: falcon.Response) -> None:
        send(self._sessions.open(read_json_body(req, self._limit)), resp)


class SessionResource:
    """``/sessions/{session}``: closes the session."""

    def __init__(self, sessions: Sessions) -> None:
        self._sessions = sessions

    def on_delete(self, _req: falcon.Request, resp: falcon.Response, session: str) -> None:
        send(self._sessions.close(session), resp)


class KeepAliveResource:
    """``/sessions/{session}/keepalive``: renews the session's TTL."""

    def __init__(self, sessions: Sessions, limits: Limits) -> None:
        self._sessions = sessions
        self._limit = limits.max_json_bytes

    def on_post(self, req: falcon.Request, resp: falcon.Response, session: str) -> None:
        send(self._sessions.keep_alive(session, read_json_body(req, self._limit)), resp)


class StatusResource:
    """The route ``/status``, which reports this node's status."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def on_get(self, _req: falcon.Request, resp: falcon.Response) -> None:
        send(json_response(self._store.status()), resp)


def reject_partial_write(req: falcon.Request) -> None:
    """Reject a partial write, which would replace the whole value (RFC 9110 §14.5)."""
    if req.get_header("Content-Range") is not None:
        raise bad_request("a part of a value cannot be written: Content-Range")
