"""Request lines, header fields and origins that several tests send."""

from __future__ import annotations

SESSION = b"0123456789abcdef0123456789abcdef"
IN_SESSION = b"X-Session: " + SESSION + b"\r\nX-Sequence: 5\r\nX-Acked: 4"
FIELDS = [
    b"Host: h", b"host:h:80", b"Host: ", b"HOST: [::1]:8",
    b"Content-Length: 3", b"content-length:0",
    b"Content-Length: 03", b"Content-Length: 3 ", b"Content-Length: \t3", b"Content-Length: 3,3",
    b"Content-Length: 1e0", b"Content_Length: 9", b"Transfer-Encoding: chunked", b"TE: x",
    b"Transfer-Encoding : chunked", b"transfer_encoding: chunked", b"Connection: close",
    b"Connection: CLOSE", b"connection: keep-alive", b"Connection: keep-alive, close",
    b"Connection:", b"X-Consistency: stale", b"x-consistency:  lease\t", b"X_Consistency: stale",
    b"X-Consistency:", b"Expect: 100-continue", b"Content-Type: a", b"Content-Type: b", b"A: \xff",
    b"Accept: */*", b"ACCEPT: a, application/json", b"X-Session: " + SESSION, b"X-Sequence: 5",
    b"x-sequence:6 ", b"X-Acked: 4", IN_SESSION, IN_SESSION + b" ", b"Idempotency-Key: \t a b\t",
    b'if-match: "5"', b"If-Match:", b"IF-NONE-MATCH: *", b"X_Session: 5", b"X-Sequence : 7",
    b"X-Session\t: 7", b"Authorization: Bearer t", b"authorization:bearer  u ", b"Authorization: x",
    b"A: b\tc", b"A:", b" folded", b": no name", b"no colon", b"A\x00: b", b"A: b\rc", b"A: b\nc",
    b"X-Message: a%20b", b"x-message:voil\xc3\xa0 ", b"X-Message: \xff", b"X_Message: c",
]  # fmt: skip
LINES = [
    b"%s %s HTTP/1.1" % (method, target)
    for method in (b"GET", b"PUT", b"POST", b"HEAD", b"DELETE")
    for target in (b"/kv/k", b"/kv/", b"/kv/%zz", b"/kv/a?b", b"/kv/a#b", b"/kv/..//x", b"/kv/[::")
]

# The headers that Chromium 15x sends to localhost or over TLS, ...
TYPED = {
    "Accept": "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8",
    "Accept-Language": "en-US,en;q=0.9",
    "Sec-Fetch-Dest": "document",
    "Sec-Fetch-Mode": "navigate",
    "Sec-Fetch-Site": "none",
    "Sec-Fetch-User": "?1",
    "Upgrade-Insecure-Requests": "1",
}
# ... and over plain HTTP to another host, as all browsers did before 2020.
PLAIN_HTTP = {"Accept": "*/*", "Accept-Language": "en"}
LOCAL, ADDRESS = "localhost:8001", "10.0.0.1:8001"
