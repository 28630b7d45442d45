"""The ways from a client to a server: directly, or through a proxy with HTTP/2 on both sides."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.ports import free_ports
from tests.support.programs.proxies import running_haproxy_3, running_nginx

HAPROXY = """
defaults
    mode http
    timeout connect 1m
    timeout client 1h
    timeout server 1h
listen grpc
    bind %(proxy)s proto h2
    server node %(server)s proto h2
"""
NGINX = """
    client_max_body_size 0;
    upstream node { server %(server)s; keepalive 4; }
    server {
        listen %(proxy)s http2;
        location / { grpc_pass grpc://node; }
    }
"""
# HAProxy 2.6.12 can lose the trailers of a response: https://github.com/haproxy/haproxy/issues/2388
PROXIES = {"haproxy": (running_haproxy_3, HAPROXY), "nginx": (running_nginx, NGINX)}
ROUTES = "direct", *PROXIES


@contextmanager
def running_route(route: str, server: str, directory: Path) -> Iterator[str]:
    """Yield the address that leads to the server's address by this route."""
    if route == "direct":
        yield server
        return
    (port,) = free_ports(1)
    proxy = f"127.0.0.1:{port}"
    run, configuration = PROXIES[route]
    with run(directory, port, configuration % {"proxy": proxy, "server": server}):
        yield proxy
