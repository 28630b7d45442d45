"""Runs real nginx and HAProxy in front of nodes, and a proxy whose failures a test controls."""

import http.client
import socket
import subprocess
import threading
import time
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.support.ports import free_ports
from tests.support.programs.debian import require_packages
from tests.support.waiting import eventually

NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    %s
}
"""
# These are the timeouts of Debian's default configuration.
HAPROXY = """
defaults
    mode http
    timeout connect 5s
    timeout client 50s
    timeout server 50s
listen anchor
    bind 127.0.0.1:%d
    server node 127.0.0.1:%d
"""


def is_listening(port):
    with socket.socket() as sock:
        return sock.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def running_server(command, port, **options):
    with subprocess.Popen(command, **options) as proxy:
        try:
            eventually("the proxy listens", lambda: is_listening(port))
            yield f"http://127.0.0.1:{port}"
        finally:
            proxy.kill()


def nginx_program():
    return require_packages("bookworm", "nginx") / "usr/sbin/nginx"


def haproxy_program():
    """Return the program, and the environment variables with which it finds its libraries."""
    packages = "haproxy", "liblua5.3-0", "libopentracing-c-wrapper0", "libopentracing1"
    root = require_packages("bookworm", *packages)
    libraries = {"LD_LIBRARY_PATH": ":".join(map(str, (root / "usr/lib").glob("*-linux-gnu")))}
    return root / "usr/sbin/haproxy", libraries


def running_nginx(directory, port, servers):
    """Yield the URL of an nginx whose ``http`` block has this content."""
    program = nginx_program()
    (directory / f"nginx-{port}.conf").write_text(NGINX % servers)
    return running_server(
        [program, "-p", directory, "-c", f"nginx-{port}.conf", "-e", "stderr"], port
    )


def running_haproxy(directory, port, configuration):
    program, libraries = haproxy_program()
    file = directory / f"haproxy-{port}.cfg"
    file.write_text(configuration)
    return running_server([program, "-db", "-f", file], port, env=libraries)


def haproxy_3_command():
    """Return the command of HAProxy 3.0, which needs the C library of its own Debian release."""
    packages = "haproxy", "libc6", "libjemalloc2", "liblua5.4-0", "libssl3t64", "libstdc++6"
    root = require_packages("trixie", *packages, "libopentracing-c-wrapper0t64", "libopentracing1")
    (loader,) = root.glob("usr/lib/*-linux-gnu/ld-linux-*")
    return [loader, "--library-path", loader.parent, root / "usr/sbin/haproxy"]


def running_haproxy_3(directory, port, configuration):
    file = directory / f"haproxy-{port}.cfg"
    file.write_text(configuration)
    return running_server([*haproxy_3_command(), "-db", "-f", file], port)


def plain_nginx(directory, node, location="/", settings=""):
    """An nginx with nothing but ``proxy_pass``, whose trailing slash makes it normalize paths."""
    (port,) = free_ports(1)
    block = f"location {location} {{ proxy_pass http://127.0.0.1:{node.http_port}/; {settings} }}"
    return running_nginx(directory, port, f"server {{ listen 127.0.0.1:{port}; {block} }}")


def plain_haproxy(directory, node):
    (port,) = free_ports(1)
    return running_haproxy(directory, port, HAPROXY % (port, node.http_port))


class FailingProxy(ThreadingHTTPServer):
    """Forwards to a node. While ``failure`` is set, it responds with that instead.

    ``failure`` is a status, headers and a body. With ``forwards_anyway``, the node gets the request
    too. ``rejected`` has the time of each such response.
    """

    def __init__(self, node):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.node = node
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.failure, self.forwards_anyway, self.rejected = None, False, []
        self._streams = set()
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.cut_streams()
        self.server_close()

    def cut_streams(self):
        for sock in list(self._streams):
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)


class _Handler(BaseHTTPRequestHandler):
    def forward(self):
        proxy, failure = self.server, self.server.failure
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with (
            closing(proxy.node.connection(60)) as upstream,
            suppress(OSError, http.client.HTTPException),
        ):
            if failure is None or proxy.forwards_anyway:
                upstream.request(self.command, self.path, body or None, dict(self.headers))
                sock, response = upstream.sock, upstream.getresponse()
            if failure is not None:
                proxy.rejected.append(time.monotonic())
                self._start(*failure[:2])
                self.wfile.write(failure[2])
                return
            proxy._streams.add(sock)
            with response:
                self._start(response.status, response.headers)
                # It hides the members, as a proxy does whose backends the client cannot reach.
                if self.path in {"/status", "/members"}:
                    self.wfile.write(response.read().replace(b"http_address", b"http_omitted"))
                while chunk := response.read1():
                    self.wfile.write(chunk)

    do_GET = do_PUT = do_POST = do_DELETE = forward  # noqa: N815 - the base class's names

    def _start(self, status, headers):
        self.send_response_only(status)
        for name, value in headers.items():
            if name.lower() not in {"transfer-encoding", "connection"}:
                self.send_header(name, value)
        self.end_headers()
