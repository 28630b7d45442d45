"""An HTTP/2 client for plain HTTP requests."""

from collections import defaultdict
from types import SimpleNamespace

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection


class Http2Client:
    """Sends concurrent requests on one connection."""

    def __init__(self, server, context=None):
        self.sock = server.client(60).sock
        if context is not None:
            context.set_alpn_protocols(["h2", "http/1.1"])
            self.sock = context.wrap_socket(self.sock, server_hostname="localhost")
        self.http = H2Connection(H2Configuration(header_encoding="latin-1"))
        self.http.initiate_connection()
        self.responses = defaultdict(
            lambda: SimpleNamespace(headers={}, body=b"", interim=False, ended=False, reset=None)
        )

    def close(self):
        self.sock.close()

    def begin(self, method, path, headers=None, *, end=True):
        stream_id = self.http.get_next_available_stream_id()
        pseudo = {":method": method, ":path": path, ":scheme": "http", ":authority": "localhost:1"}
        self.http.send_headers(stream_id, list((pseudo | (headers or {})).items()), end)
        self.flush()
        return stream_id

    def flush(self):
        self.sock.sendall(self.http.data_to_send())

    def receive(self):
        self.flush()
        data = self.sock.recv(1 << 16)
        assert data
        for event in self.http.receive_data(data):
            response = self.responses[getattr(event, "stream_id", 0)]
            if isinstance(event, events.ResponseReceived | events.TrailersReceived):
                response.headers |= dict(event.headers)
            elif isinstance(event, events.DataReceived):
                response.body += event.data
                self.http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            elif isinstance(event, events.StreamReset):
                response.reset = event.error_code
            response.interim |= isinstance(event, events.InformationalResponseReceived)
            response.ended |= isinstance(event, events.StreamEnded)

    def upload(self, stream_id, body):
        while body and self.responses[stream_id].reset is None:
            if (size := min(self.http.local_flow_control_window(stream_id), 16_384)) > 0:
                self.http.send_data(stream_id, body[:size], end_stream=len(body) <= size)
                body = body[size:]
            else:
                self.receive()

    def finish(self, stream_id):
        response = self.responses[stream_id]
        while not response.ended and response.reset is None:
            self.receive()
        response.status = int(response.headers[":status"])
        return response

    def request(self, method, path, body=b"", headers=None):
        stream_id = self.begin(method, path, headers, end=not body)
        self.upload(stream_id, body)
        return self.finish(stream_id)
