"""The Falcon application: routes, middleware and thin resources.

Falcon serves the requests that the fast parser (``http/fast_parser.py``) does not accept.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias, cast

import falcon

from anchor.api.admin.backup import BackupOfAll
from anchor.api.admin.events import Happenings
from anchor.api.admin.health import EtcdHealth, Health, Version, process_works
from anchor.api.admin.index import Welcome
from anchor.api.admin.membership import (
    Join,
    MembershipChange,
    Promotion,
    Remove,
    Replacement,
    Transfer,
    leader_of,
)
from anchor.api.admin.metrics import Metrics
from anchor.api.admin.users import NewToken, OneToken, OneUser, Users
from anchor.api.auth.audit import Audit
from anchor.api.auth.authorized_store import JudgedStore
from anchor.api.etcd_gateway import Calls, Gateway, refused_before
from anchor.api.http.fast_parser import CALL_ROUTE
from anchor.api.http.key_path import HOST, KEY_PREFIX, KEY_ROUTE, origin_form
from anchor.api.http.origin_policy import FOREIGN_PAGE, Browsers
from anchor.api.http.responses import (
    Problem,
    bad_request,
    json_answer,
    method_not_allowed,
    not_found,
    send,
)
from anchor.api.http.wsgi import CERTIFIED, TOLD, asked_of, body_of, json_body_of
from anchor.api.kv.collection import ManyKeys
from anchor.api.kv.locks import Locks
from anchor.api.kv.queries import KeyQueries
from anchor.api.kv.single_key import METHODS, KeyValues, value_too_large
from anchor.api.kv.transactions import Compactions, Transactions
from anchor.api.kv.watch import Watch
from anchor.api.limits import Limits
from anchor.api.net.request_counters import Traffic
from anchor.api.net.response_budget import within_budget
from anchor.api.net.watch_limit import Places
from anchor.api.sessions import Sessions
from anchor.etcd.gateway import PATHS
from anchor.etcd.service import EtcdService
from anchor.replica.errors import NodeError
from anchor.security.access_policy import CALL_NEEDS, Need, current, meets, need_of
from anchor.security.tokens import token_in

if TYPE_CHECKING:
    from falcon.routing import CompiledRouter

    from anchor.api.auth.authorizer import Judge
    from anchor.api.auth.user_admin import Registrar
    from anchor.api.store import Store
    from anchor.etcd.methods import Service

App: TypeAlias = "falcon.App[falcon.Request, falcon.Response]"
Responder = Callable[..., None]


def create_app(  # noqa: PLR0913, PLR0917 - components that the worker shares with the fast path
    store: Store,
    limits: Limits | None = None,
    key_values: KeyValues | None = None,
    traffic: Traffic | None = None,
    etcd: Service | None = None,
    browsers: Browsers | None = None,
) -> App:
    """Create the application. It authorizes requests if the store does."""
    limits = limits or Limits()
    traffic = traffic or Traffic()
    key_values = key_values or KeyValues(store, limits)
    # Falcon accepts any object with these two methods, but its annotations say CompiledRouter.
    places = traffic.places = Places(limits.max_watches)
    queries = KeyQueries(store, limits, key_values, places)
    router = cast("CompiledRouter", RawRouter(Keys(key_values, queries, limits)))
    judge = store.judge if isinstance(store, JudgedStore) else None
    audit = Audit(store.events) if judge is None else judge.audit
    gates = [] if judge is None else [Admission(judge)]
    app: App = falcon.App(
        router=router, middleware=[*gates, HostRequired(), browsers or Browsers(), traffic]
    )
    app.add_route("/", Welcome(store))
    app.add_route("/kv", ManyKeys(store, limits))
    app.add_route("/locks", Locks(store, limits))
    app.add_route("/watch", Watch(store, limits, places))
    app.add_route("/txn", Transactions(store, limits))
    app.add_route("/compact", Compactions(store, limits))
    app.add_route("/status", Status(store))
    happenings = Happenings(store)
    app.add_route("/events", happenings)
    app.add_route("/metrics", Metrics(store, traffic, happenings.listeners, audit.refusals))
    membership = store.membership
    app.add_route("/join", Change(Join(membership, limits), limits))
    app.add_route("/remove", Change(Remove(membership, limits), limits))
    replacement = Replacement(membership, limits)
    app.add_route("/members", SeenAndChanged(membership.members, replacement, limits))
    app.add_route("/members/{member_id}/promote", Promote(Promotion(membership, limits), limits))
    transfer = Transfer(membership, limits)
    app.add_route("/leader", SeenAndChanged(partial(leader_of, store), transfer, limits))
    app.add_route("/snapshot", BackupOfAll(store, limits))
    sessions = Sessions(store, limits)
    app.add_route("/sessions", Opening(sessions, limits))
    app.add_route("/sessions/{session}", Closing(sessions))
    app.add_route("/sessions/{session}/keepalive", Keeping(sessions, limits))
    app.add_route("/livez", Health(process_works))
    app.add_route("/readyz", Health(store.health))
    app.add_route("/health", EtcdHealth(store.health))
    app.add_route("/version", Version())
    etcd = etcd or etcd_service(store, limits)
    gateway = Gateway(etcd, Calls(etcd, key_values.refuse), places)
    app.add_route(CALL_ROUTE, gateway)
    app.add_route("/v3beta/{call:path}", gateway)
    if isinstance(store, JudgedStore):
        _add_accounts(app, store.registrar, limits)
    app.add_error_handler(Exception, Failures(key_values, audit))
    return app


def etcd_service(store: Store, limits: Limits) -> EtcdService:
    """Create the etcd service, with users and roles if the store authorizes requests."""
    registrar = store.registrar if isinstance(store, JudgedStore) else None
    return EtcdService(
        store, limits.request_timeout, limits.max_sessions, limits.max_value_bytes, registrar
    )


def _add_accounts(app: App, registrar: Registrar, limits: Limits) -> None:
    """Add the routes for users and tokens, which exist only with authorization."""
    app.add_route("/users", Users(registrar))
    app.add_route("/users/{name}", OneUser(registrar, limits))
    app.add_route("/users/{name}/tokens", NewToken(registrar, limits))
    app.add_route("/tokens/{token_id}", OneToken(registrar))


class RawRouter:
    """Routes by the raw request target; Falcon's own router sees only the decoded one.

    The server must provide ``RAW_URI``, as Gunicorn and Falcon's test client do. Any method that a
    resource lacks, even an unknown one, gets 405 with an Allow header.
    """

    def __init__(self, keys: Keys) -> None:
        self._keys = keys
        self._key_methods = AnyMethod(within_budget(keys.on_any))
        self._routes: dict[bytes, tuple[object, Methods, str]] = {}
        self._patterns: list[tuple[re.Pattern[bytes], object, Methods, str]] = []

    def add_route(self, uri_template: str, resource: object, **_: object) -> None:
        """Register a resource for a path.

        ``{name}`` matches a segment, ``{name:path}`` the rest.
        """
        pattern, names = re.subn(r"\\\{(\w+)\\\}", r"(?P<\1>[^/]+)", re.escape(uri_template))
        pattern, rests = re.subn(r"\\\{(\w+):path\\\}", r"(?P<\1>.+)", pattern)
        if names or rests:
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
                names = {name: text.decode("latin-1") for name, text in found.groupdict().items()}
                return (resource, methods, names, uri_template)
        if target == b"*" or req.method == "CONNECT":
            raise method_not_allowed(req.method, "GET, HEAD, PUT, POST, DELETE")
        raise not_found("there is no such route")


class Methods(dict[str, Responder]):
    """A resource's responders by HTTP method. HEAD uses the responder of GET."""

    def __init__(self, resource: object) -> None:
        named = {
            method: getattr(resource, f"on_{method.lower()}", None)
            for method in ("GET", "POST", "DELETE")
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


class Admission:
    """Middleware that authenticates the caller and checks the permission that the route needs."""

    def __init__(self, judge: Judge) -> None:
        self._judge = judge

    def process_request(self, req: falcon.Request, _resp: falcon.Response) -> None:
        """Identify the caller first, because error responses depend on who it is."""
        authorization = req.env.get("HTTP_AUTHORIZATION")
        token = token_in(None if authorization is None else authorization.encode("latin-1"))
        self._judge.take_note(token, req.env.get(CERTIFIED, ""))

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
        caller = current.get()
        need = need_of(req.uri_template or "", req.method)
        # A session's id is a secret, so it must not appear in the log.
        what = f"{req.method} {req.uri_template if 'session' in params else req.path}"
        if need is not Need.CALL:
            self._judge.admit(caller.token, caller.certified, need, what)
        elif params["call"] in PATHS:  # an unknown path is reported to any caller
            need = CALL_NEEDS.get(PATHS[params["call"]].name)
            try:
                self._judge.admit(caller.token, caller.certified, need, what)
            except NodeError as error:
                raise refused_before(params["call"], error, caller.token) from None
        req.context.need = need

    def process_response(
        self, req: falcon.Request, resp: falcon.Response, _resource: object, _succeeded: object
    ) -> None:
        """Audit administrative requests, and end a status stream when its permission is revoked."""
        need = getattr(req.context, "need", None)
        # ``Registrar`` audits the changes of users that come through the etcd API.
        is_change = req.method not in {"GET", "HEAD"} and not req.path.startswith("/v3")
        if need is Need.ADMINISTRATION or (need is Need.ACCOUNTS and is_change):
            told = req.env.get(TOLD, b"").decode(errors="replace")
            self._judge.audit.did(f"{req.method} {req.path} {told}".rstrip(), resp.status_code)
        elif resp.stream is not None and need is Need.STATE:
            pieces = cast("Iterable[bytes]", resp.stream)
            resp.stream = WhileAllowed(pieces, self._judge, Need.STATE)


class WhileAllowed:
    """A response stream that ends when the caller loses the required permission."""

    def __init__(self, pieces: Iterable[bytes], judge: Judge, need: Need) -> None:
        self._pieces = pieces
        self._judge = judge
        self._need = need

    def __iter__(self) -> Iterator[bytes]:
        for piece in self._pieces:
            if not meets(self._judge.rights(), self._need, current.get().name):
                return
            yield piece

    def close(self) -> None:
        """Close the underlying stream."""
        close = getattr(self._pieces, "close", None)
        if close is not None:
            close()


class Failures:
    """Converts every exception to an error response."""

    def __init__(self, key_values: KeyValues, audit: Audit) -> None:
        self._key_values = key_values
        self._audit = audit

    def __call__(
        self, _req: falcon.Request, resp: falcon.Response, error: Exception, _params: object
    ) -> None:
        if isinstance(error, Problem) and error.code == FOREIGN_PAGE:
            self._audit.refused(FOREIGN_PAGE, str(error), "a browser")
        send(self._key_values.refuse(error), resp)


class Keys:
    """``/kv/{key}``: delegates to :class:`KeyValues`, as the fast path does."""

    def __init__(self, key_values: KeyValues, queries: KeyQueries, limits: Limits) -> None:
        self._key_values = key_values
        self._queries = queries
        self._limit = limits.max_value_bytes

    def on_any(self, req: falcon.Request, resp: falcon.Response, target: bytes) -> None:
        if req.method not in {"GET", "HEAD"}:
            refuse_parts(req)
        elif b"?" in target:
            send(self._queries(target, asked_of(req.env), req.env), resp)
            return
        answer = self._key_values.handle(
            req.method.encode(),
            target,
            asked_of(req.env),
            lambda: body_of(req, value_too_large(self._limit), self._limit),
        )
        send(answer, resp)


class Change:
    """``/join`` and ``/remove``: responds once the change has taken effect."""

    def __init__(self, change: MembershipChange, limits: Limits) -> None:
        self._change = change
        self._limit = limits.max_json_bytes

    def on_post(self, req: falcon.Request, resp: falcon.Response) -> None:
        send(self._change(json_body_of(req, self._limit)), resp)


class SeenAndChanged(Change):
    """``/members`` and ``/leader``: ``GET`` shows them, ``POST`` changes them."""

    def __init__(
        self, look: Callable[[], Mapping[str, object]], change: MembershipChange, limits: Limits
    ) -> None:
        super().__init__(change, limits)
        self._look = look

    def on_get(self, _req: falcon.Request, resp: falcon.Response) -> None:
        send(json_answer(self._look()), resp)


class Promote:
    """``/members/{member_id}/promote``."""

    def __init__(self, promotion: Promotion, limits: Limits) -> None:
        self._promotion = promotion
        self._limit = limits.max_json_bytes

    def on_post(self, req: falcon.Request, resp: falcon.Response, member_id: str) -> None:
        send(self._promotion(member_id, json_body_of(req, self._limit)), resp)


class Opening:
    """``/sessions``: opens a session."""

    def __init__(self, sessions: Sessions, limits: Limits) -> None:
        self._sessions = sessions
        self._limit = limits.max_json_bytes

    def on_post(self, req: falcon.Request, resp: falcon.Response) -> None:
        send(self._sessions.open(json_body_of(req, self._limit)), resp)


class Closing:
    """``/sessions/{session}``: closes the session."""

    def __init__(self, sessions: Sessions) -> None:
        self._sessions = sessions

    def on_delete(self, _req: falcon.Request, resp: falcon.Response, session: str) -> None:
        send(self._sessions.close(session), resp)


class Keeping:
    """``/sessions/{session}/keepalive``: renews the session's TTL."""

    def __init__(self, sessions: Sessions, limits: Limits) -> None:
        self._sessions = sessions
        self._limit = limits.max_json_bytes

    def on_post(self, req: falcon.Request, resp: falcon.Response, session: str) -> None:
        send(self._sessions.keep_alive(session, json_body_of(req, self._limit)), resp)


class Status:
    """``/status``."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def on_get(self, _req: falcon.Request, resp: falcon.Response) -> None:
        send(json_answer(self._store.status()), resp)


def refuse_parts(req: falcon.Request) -> None:
    """Reject a partial write, which would replace the whole value (RFC 9110 §14.5)."""
    if req.get_header("Content-Range") is not None:
        raise bad_request("a part of a value cannot be written: Content-Range")
