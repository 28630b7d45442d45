"""Fills a cluster with the data and load of a small online shop, for screenshots."""

from __future__ import annotations

import json
import math
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from urllib.parse import quote

from anchor.client.encryption import encrypt, new_key_pair
from anchor.conventions import instances
from tests.support.api.instance_keys import keys_of
from tests.support.cluster.secure import new_token

SERVICES = ("checkout", "catalog", "payments", "search", "shipping", "accounts")
LOCKS = {"locks/nightly-report": 3, "locks/schema-migration": 1, "elections/scheduler": 2}
LOCKS["locks/video-encoders"] = 9
SEMAPHORES = {"locks/video-encoders": 2}


@contextmanager
def in_use(cluster):
    """Store the data, and send requests to every node until the block ends."""
    node = cluster.nodes[0]
    tokens = _add_users(node)
    _import_keys(node)
    _import_environments(node)
    _edit_configuration(node, tokens)
    _register_services(node, tokens["checkout"])
    _queue_for_locks(node, tokens["checkout"])
    done = threading.Event()
    with ThreadPoolExecutor() as pool:
        users = zip(cluster.nodes, ("checkout", "deploy", "ann"), strict=False)
        loads = [pool.submit(_send_load, each, tokens[user], done) for each, user in users]
        try:
            yield
        finally:
            done.set()
        for load in loads:
            load.result()


def _send(node, method, path, body="", token="", **headers):
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    headers["Authorization"] = f"Bearer {token or node.token}"
    body = body if isinstance(body, bytes) else body.encode()
    status, _, response = node.request(method, path, body, headers)
    assert status < 300, response
    return response


def _add_users(node):
    shop = ("config/", "flags/", "carts/")
    grants = {
        "ann": ("",),
        "deploy": shop,
        "checkout": (*shop, "services/", "locks/", "elections/"),
    }
    new_token(node, "prometheus", sees_state=True)
    return {name: new_token(node, name, *prefixes)["token"] for name, prefixes in grants.items()}


def _settings(service, replicas=3, timeout_ms=2000, version="2.14.0"):
    document = {
        "image": f"registry.example.com/shop/{service}:{version}",
        "replicas": replicas,
        "database": {"host": "db-primary.internal", "port": 5432, "pool_size": 20, "tls": True},
        "timeout_ms": timeout_ms,
        "regions": ["eu-west", "us-east"],
    }
    return json.dumps(document, indent=2)


def _import_keys(node):
    randomness = random.Random(1)
    values = {f"config/{service}/settings": _settings(service) for service in SERVICES}
    values |= {f"config/{service}/log-level": "info" for service in SERVICES}
    values |= {f"flags/{name}": "false" for name in ("new-checkout", "gift-cards", "fast-search")}
    for prefix, count, size in (
        ("registry/pods/shop/web-", 420, 1800),
        ("registry/pods/kube-system/agent-", 90, 2400),
        ("registry/events/shop/", 800, 450),
        ("registry/configmaps/shop/", 40, 5000),
        ("catalog/products/", 1200, 420),
        ("catalog/categories/", 60, 900),
        ("carts/", 600, 380),
        ("jobs/done/", 500, 240),
    ):
        for number in range(count):
            padding = randomness.randbytes(int(size * randomness.uniform(0.2, 0.8))).hex()
            values[f"{prefix}{number:05}"] = json.dumps({"id": number, "data": padding})
    lines = "".join(json.dumps({"key": k, "value": v}) + "\n" for k, v in values.items())
    _send(node, "POST", "/kv", lines, Content_Type="application/x-ndjson")
    _send(node, "PUT", "/kv/certificates/shop.der", b"\x30\x82" + randomness.randbytes(900))


def _import_environments(node):
    """Store 60 settings of the shop in each of three environments, which differ in a few."""
    for number, environment in enumerate(("dev", "staging", "prod")):
        recipients, is_live = [new_key_pair()[1]], environment == "prod"
        values = {
            "banner": "Free shipping until Sunday" if is_live else "",
            "db/host": f"db.{environment}.internal",
            "db/password": encrypt(b"hunter2", recipients),
            "db/pool": str((5, 40, 20)[number]),
            "db/port": "5432",
            "features/gift-cards": json.dumps(not is_live),
            "features/new-checkout": "true",
            "limits.json": _settings("shop", timeout_ms=2000 if is_live else 800),
            "log-level": "info" if is_live else "debug\n",
            "payments/api-key": encrypt(b"sk_1234", recipients),
            "tls/ca.der": b"\x30\x82" + bytes(900),
            "features/old-cart" if is_live else "features/fast-search": "true",
        }
        for service in SERVICES:
            usual = {"url": f"http://{service}.internal:8080", "timeout": "2s", "retries": "3"}
            usual |= {"cache/ttl": "5m", "cache/size": "10000", "replicas": "3"}
            usual |= {"rate-limit": "200/s", "tracing": "false"}
            values |= {f"services/{service}/{name}": value for name, value in usual.items()}
        for name, value in values.items():
            _send(node, "PUT", f"/kv/{environment}/shop/{name}", value)


def _edit_configuration(node, tokens):
    for user, key, value, message in (
        ("deploy", "config/search/settings", _settings("search", version="2.15.0"), "Release 2.15"),
        ("ann", "config/checkout/settings", _settings("checkout", 6), "Scale up for the sale"),
        ("ann", "flags/new-checkout", "true", "Enable the new checkout"),
        ("ann", "config/payments/log-level", "debug", "Investigate declined cards"),
        (
            "deploy",
            "config/checkout/settings",
            _settings("checkout", 6, 800, "2.15.0"),
            "Release 2.15",
        ),
    ):
        _send(node, "PUT", f"/kv/{key}", value, tokens[user], X_Message=quote(message, " "))
    _send(node, "DELETE", "/kv/flags/gift-cards", "", tokens["ann"], X_Message="Remove an old flag")


def _register_services(node, token):
    def register(service, host, ttl="900s"):
        meta = {"zone": ("eu-west", "us-east")[host % 2], "version": f"2.{14 + host % 3 // 2}.0"}
        instance = instances.new_instance(service, f"10.0.3.{host}:8080", meta)
        value = instances.encode(instance, datetime.now(UTC) - timedelta(minutes=host**3 % 3001))
        path = f"/kv/services/{service}/{instance.id}"
        _send(node, "PUT", f"{path}?ttl={ttl}", value, token)
        return path

    for host, service in enumerate((*SERVICES, "checkout", "checkout", "catalog"), 11):
        register(service, host)
    register("search", 31, ttl="1s")
    for down in (
        ("search", "10.0.3.31:8080", "lost"),
        ("payments", "10.0.3.33:8080", "failing", "status 503: the connection pool is exhausted"),
        ("mail", "10.0.3.34:25", "failing", "connection refused"),
        ("catalog", "10.0.3.35:8080", "maintenance", "Replacing a disk"),
    ):
        for key, value in keys_of(*down).items():
            _send(node, "PUT", f"/kv/{key}?ttl=900s", value, node.token)
    for service, host, reason in (
        ("checkout", 32, "stopped by SIGTERM"),
        ("payments", 33, "the check failed 3 times: status 503"),
    ):
        _send(node, "DELETE", register(service, host), "", token, X_Message=reason)


def _queue_for_locks(node, token):
    for name, clients in LOCKS.items():
        for number in range(clients):
            body = json.dumps({"ttl_seconds": (600, 120, 300)[number % 3]})
            opened = _send(node, "POST", "/sessions", body, token)
            session = json.loads(opened)["session"]
            path = f"/kv/{name}/{session[:16]}?session={session}"
            _send(node, "PUT", path, f"worker-{number + 1} pid {4100 + 37 * number}", token)
            if name in SEMAPHORES:
                _send(node, "PUT", path.replace("?", f".limit={SEMAPHORES[name]}?"), "", token)


def _send_load(node, token, done):
    randomness = random.Random(node.node_id)
    headers = {"Authorization": f"Bearer {token}"}
    with closing(node.connection(60)) as connection:
        while not done.wait(0.012 / (1.5 + math.sin(time.time() / 5) * math.sin(time.time() / 13))):
            if randomness.random() < 0.25:
                cart = f"/kv/carts/{int(randomness.paretovariate(0.7)) % 600:05}"
                connection.request("PUT", cart, b'{"items": [{"id": 7, "count": 1}]}', headers)
            else:
                service = SERVICES[int(randomness.expovariate(0.7)) % len(SERVICES)]
                connection.request("GET", f"/kv/config/{service}/settings", headers=headers)
            connection.getresponse().read()
