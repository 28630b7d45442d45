"""An issuer that serves its discovery document and its keys over HTTPS on loopback."""

import json
import ssl
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from anchor.security.names import NODE_FILES
from tests.support.security.issuers import FakeIssuer
from tests.support.security.pki import create_pki

DISCOVERY, KEYS = "/.well-known/openid-configuration", "/keys"


class IssuerServer(ThreadingHTTPServer):
    """``signer`` makes tokens, ``ca_file`` is for ``--issuer-ca``, and ``paths`` has the requests.

    ``responses`` replaces the response for a path, with JSON or a function of the request handler.
    """

    def __init__(self, directory, name):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.ca_file = create_pki(directory, "issuer") / "ca.crt"
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(*(directory / "issuer" / each for each in NODE_FILES))
        self.url = f"https://127.0.0.1:{self.server_port}"
        self.signer = FakeIssuer(name, self.url)
        self.responses, self.paths = {}, []
        self.stopped = threading.Event()

    def rotate(self, key_id):
        """Replace the only key."""
        self.signer = FakeIssuer(self.signer.name, self.signer.url, key_id)

    def hang(self, _handler):
        """A response that never arrives."""
        self.stopped.wait()

    def finish_request(self, request, client_address):
        with suppress(OSError), self.context.wrap_socket(request, server_side=True) as secured:
            super().finish_request(secured, client_address)


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        server = self.server
        server.paths.append(self.path)
        usual = {
            DISCOVERY: {"issuer": server.signer.url, "jwks_uri": server.url + KEYS},
            KEYS: server.signer.key_set,
        }
        response = (usual | server.responses).get(self.path)
        if callable(response):
            response(self)
        else:
            respond(self, 404 if response is None else 200, json.dumps(response).encode())

    def log_message(self, *_):
        pass


def respond(handler, status, body=b"", **headers):
    """Send a whole response."""
    handler.send_response(status)
    for name, value in {"Content-Length": len(body), **headers}.items():
        handler.send_header(name, str(value))
    handler.end_headers()
    handler.wfile.write(body)


@contextmanager
def running_issuer(directory, name="corp"):
    """Serve in a thread. ``directory`` gets the certificates, and must not exist."""
    with IssuerServer(directory, name) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.stopped.set()
            server.shutdown()
