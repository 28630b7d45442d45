"""Every HTTP route: its methods, its path, the permission that it requires and its handler.

Most routes only require a known user. The keys that they touch are authorized by the store that
the handlers are given, so that no handler can omit the check.

With authorization, an unknown client gets 401 ``unauthenticated`` and a client without permission
gets 403 ``forbidden``; below ``/v3/`` these errors have etcd's format. No response to an unknown
client reveals the leader or the log index.

The request target is not normalized: ``/kv/../x`` is the key ``../x``, and ``/%6bv/x`` is no route.
Proxies do normalize paths, so ``/kv/?key=K`` is another spelling of ``/kv/K``.
A literal ``?`` or ``#`` after ``/kv/`` is rejected with 400 unless it starts a known query, because
``PUT /kv/a?b`` would otherwise write ``a``. Conditions on time (``If-Unmodified-Since``) are
ignored, because keys have no date (RFC 9110 §13.1.3, §13.1.4).
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from anchor.api.admin.backup import confirm_location, download_backup
from anchor.api.admin.bench import BenchHandler
from anchor.api.admin.diagnosis import get_applications, get_cluster, get_findings
from anchor.api.admin.du import get_usage
from anchor.api.admin.events import get_events
from anchor.api.admin.health import (
    etcd_health,
    get_status,
    get_version,
    liveness_checks,
    report_checks,
)
from anchor.api.admin.issuers import delete_issuer, list_issuers, put_issuer
from anchor.api.admin.key_searches import KeySearches
from anchor.api.admin.membership import (
    add_member,
    get_leader,
    list_members,
    promote,
    remove_member,
    replace_members,
    transfer_leadership,
)
from anchor.api.admin.metrics import MetricsHandler
from anchor.api.admin.sessions import list_sessions
from anchor.api.admin.slow import list_slow_requests
from anchor.api.admin.top import get_top
from anchor.api.admin.users import (
    change_user,
    create_token,
    delete_user,
    describe_caller,
    get_user,
    list_users,
    log_out,
    revoke_token,
    unblock_user,
)
from anchor.api.admin.witness import get_witness, remove_witness, reset_witness, set_witness
from anchor.api.console import get_file, redirect_to_console
from anchor.api.etcd_gateway import GatewayHandler, UnaryGateway, reject_v2
from anchor.api.kv.bulk_import import BulkImporter
from anchor.api.kv.collection import delete_keys, get_keys, import_keys
from anchor.api.kv.compaction import compact, erase
from anchor.api.kv.history import list_changes, list_differences, resolve_point
from anchor.api.kv.jobs import list_jobs
from anchor.api.kv.locks import get_holders, list_locks, wait_for_lock
from anchor.api.kv.queries import KeyHandler, KeyQueries
from anchor.api.kv.rollouts import list_rollouts
from anchor.api.kv.service_states import list_states
from anchor.api.kv.services import list_services
from anchor.api.kv.syntax import SyntaxHandler
from anchor.api.kv.transactions import apply_transaction
from anchor.api.kv.watch import WatchHandler
from anchor.api.net.accounting import Tracking
from anchor.api.net.subscribers import Subscribers, WatchLimit
from anchor.api.openapi.route import DocumentHandler, describe_api
from anchor.api.router import Route
from anchor.api.sessions import Sessions
from anchor.security.access_policy import Requirement

if TYPE_CHECKING:
    from anchor.api.kv.single_key import SingleKeyHandler
    from anchor.api.limits import Limits
    from anchor.api.net.accounting import HttpAccounting
    from anchor.api.store import ApiStore
    from anchor.etcd.methods import Service

_ANYONE, _USER, _STATE = Requirement.NONE, Requirement.AUTHENTICATED, Requirement.STATE
_ADMIN, _ACCOUNTS = Requirement.ADMINISTRATION, Requirement.ACCOUNTS
_TIMED, _PROMPT = Tracking.TIMED, Tracking.COUNTED | Tracking.TIMED
_LONG = Tracking.COUNTED | Tracking.KEYS_IN_QUERY  # It waits or scans for as long as it takes.
_KEYS = _PROMPT | Tracking.KEYS_IN_QUERY


def create_routes(  # noqa: PLR0913 - components that the worker shares with the fast path
    store: ApiStore,
    limits: Limits,
    key_values: SingleKeyHandler,
    accounting: HttpAccounting,
    etcd: Service,
    *,
    has_console: bool,
) -> list[Route]:
    """Return the routes that this node serves."""
    users = store.user_admin
    watch_limit = accounting.watch_limit = WatchLimit(limits.max_watches)
    key = KeyHandler(key_values, KeyQueries(store, limits, key_values, watch_limit), limits)
    sessions = Sessions(store, limits)
    readiness = partial(report_checks, store.admin.health)
    subscribers = Subscribers(store.admin.events, store.authorizer.permissions)
    searches = KeySearches(store)
    metrics = MetricsHandler(
        store, accounting, subscribers, store.authorizer.audit.denials, searches
    )
    session_use = partial(store.state.session_use, limits.max_sessions)
    store.admin.limits.register(session_use, watch_limit.use, subscribers.use)
    unary_gateway = UnaryGateway(etcd, key_values.error_response, store.admin.load_meter)
    gateway = GatewayHandler(etcd, unary_gateway, watch_limit, store.admin.limits)
    importer = BulkImporter(store, limits)
    wait = partial(wait_for_lock, store, limits, watch_limit)
    routes = [
        Route("GET", "/", _USER, partial(describe_api, store)),
        # Keys
        Route("GET PUT POST DELETE", "/kv/{key}", _USER, key.serve, _PROMPT),
        Route("GET", "/kv", _USER, partial(get_keys, store, limits), _KEYS),
        Route("POST", "/kv", _USER, partial(import_keys, store, importer), _KEYS),
        Route("DELETE", "/kv", _USER, partial(delete_keys, store, limits), _KEYS),
        Route("POST", "/txn", _USER, partial(apply_transaction, store, limits), _PROMPT),
        Route("POST", "/syntax", _USER, SyntaxHandler(limits).check, Tracking.COUNTED),
        Route("GET", "/services", _USER, partial(list_services, store, limits), _PROMPT),
        Route("GET", "/services/states", _USER, partial(list_states, store, limits), _PROMPT),
        Route("GET", "/rollouts", _USER, partial(list_rollouts, store, limits), _PROMPT),
        # History
        Route("GET", "/watch", _USER, WatchHandler(store, limits, watch_limit).start, _LONG),
        Route("GET", "/history", _USER, partial(list_changes, store, limits), _KEYS),
        Route("GET", "/diff", _USER, partial(list_differences, store, limits), _KEYS),
        Route("GET", "/revision", _USER, partial(resolve_point, store, limits), _TIMED),
        Route("POST", "/compact", Requirement.COMPACTION, partial(compact, store, limits), _TIMED),
        Route("POST", "/erase", _ADMIN, partial(erase, store, limits)),
        # Sessions, jobs and locks
        Route("GET", "/sessions", _USER, partial(list_sessions, store, limits), _PROMPT),
        Route("POST", "/sessions", _USER, sessions.serve_open, _PROMPT),
        Route("DELETE", "/sessions/{session}", _USER, sessions.serve_close, _PROMPT),
        Route("POST", "/sessions/{session}/keepalive", _USER, sessions.serve_keep_alive, _PROMPT),
        Route("GET", "/jobs", _USER, partial(list_jobs, store, limits), _KEYS),
        Route("GET", "/locks", _USER, partial(list_locks, store, limits), _KEYS),
        Route("GET", "/locks/holders", _USER, partial(get_holders, store, limits), _KEYS),
        Route("GET", "/locks/wait", _USER, wait, _LONG),
        # Membership. Clients use the first two for discovery.
        Route("GET", "/members", _USER, partial(list_members, store), is_probe=True),
        Route("GET", "/leader", _USER, partial(get_leader, store)),
        Route("POST", "/leader", _ADMIN, partial(transfer_leadership, store, limits)),
        Route("POST", "/members", _ADMIN, partial(replace_members, store, limits)),
        Route("POST", "/members/{member_id}/promote", _ADMIN, partial(promote, store, limits)),
        Route("POST", "/join", _ADMIN, partial(add_member, store, limits)),
        Route("POST", "/remove", _ADMIN, partial(remove_member, store, limits)),
        Route("GET", "/witness", _STATE, partial(get_witness, store)),
        Route("PUT", "/witness", _ADMIN, partial(set_witness, store, limits)),
        Route("DELETE", "/witness", _ADMIN, partial(remove_witness, store, limits)),
        Route("POST", "/witness/reset", _ADMIN, partial(reset_witness, store, limits)),
        # Backups
        Route("GET", "/snapshot", _ADMIN, partial(download_backup, store, limits)),
        Route("POST", "/backup/confirm", _ADMIN, partial(confirm_location, store)),
        # Monitoring. Health probes have no token.
        Route("GET", "/livez", _ANYONE, partial(report_checks, liveness_checks), is_probe=True),
        Route("GET", "/livez/{name}", _ANYONE, partial(report_checks, liveness_checks)),
        Route("GET", "/readyz", _ANYONE, readiness, is_probe=True),
        Route("GET", "/readyz/{name}", _ANYONE, readiness),
        Route("GET", "/health", _ANYONE, partial(etcd_health, store, limits), is_probe=True),
        Route("GET", "/version", _ANYONE, get_version, is_probe=True),
        Route("GET", "/status", _STATE, partial(get_status, store), is_probe=True),
        Route("GET", "/events", _STATE, partial(get_events, subscribers)),
        Route("GET", "/metrics", _STATE, metrics.scrape, is_probe=True),
        # Diagnostics
        Route("GET", "/cluster", _STATE, partial(get_cluster, store), is_probe=True),
        Route("GET", "/applications", _STATE, partial(get_applications, store, searches)),
        Route("GET", "/doctor", _STATE, partial(get_findings, store, searches), is_probe=True),
        Route("GET", "/slow", _STATE, partial(list_slow_requests, store)),
        Route("GET", "/top", _USER, partial(get_top, store), is_probe=True),
        Route("GET", "/du", _USER, partial(get_usage, store, limits), _LONG),
        Route("POST", "/bench", _USER, BenchHandler(store, limits).run),
        # Users. The first tells a client whether it has to log in.
        Route("GET", "/whoami", _ANYONE, partial(describe_caller, store.authorizer), is_probe=True),
        Route("POST", "/logout", _USER, partial(log_out, users), _PROMPT),
        Route("GET", "/users", _ACCOUNTS, partial(list_users, store)),
        Route("GET", "/users/{name}", _ACCOUNTS, partial(get_user, users)),
        Route("POST", "/users/{name}", _ACCOUNTS, partial(change_user, users, limits)),
        Route("DELETE", "/users/{name}", _ACCOUNTS, partial(delete_user, users)),
        Route("DELETE", "/users/{name}/block", _ACCOUNTS, partial(unblock_user, users)),
        Route("POST", "/users/{name}/tokens", _ACCOUNTS, partial(create_token, users, limits)),
        Route("DELETE", "/tokens/{token_id}", _ACCOUNTS, partial(revoke_token, users)),
        Route("GET", "/issuers", _ACCOUNTS, partial(list_issuers, users)),
        Route("PUT", "/issuers/{name}", _ACCOUNTS, partial(put_issuer, store, limits)),
        Route("DELETE", "/issuers/{name}", _ACCOUNTS, partial(delete_issuer, users)),
        # etcd's API
        Route("POST", "/v3/{call:path}", Requirement.CALL, gateway.serve),
        Route("POST", "/v3beta/{call:path}", Requirement.CALL, gateway.serve),
        Route("GET PUT POST DELETE", "/v2/{path:path}", _ANYONE, reject_v2),
    ]
    if has_console:  # Its files contain no data, and include its login page.
        routes += [
            Route("GET", "/ui", _ANYONE, redirect_to_console),
            Route("GET", "/ui/", _ANYONE, get_file),
            Route("GET", "/ui/{path:path}", _ANYONE, get_file),
        ]
    routes.append(Route("GET", "/openapi.json", _ANYONE, DocumentHandler(routes).serve))
    return routes
