"""Turns obstore's errors into one stable line.

Its messages span many lines and quote the server's response, which can hold the access key, the
session token and a request ID. Only the status and S3's error code are taken from a response.
"""

from __future__ import annotations

import re

from anchor.storage.locations.interface import Problem

_CHECK_KEYS = "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
_WRONG_REGION = Problem.DENIED, "the bucket is in another region; set AWS_REGION"
_CODES = {
    "NoSuchBucket": (Problem.MISSING, "the bucket does not exist; create it"),
    "InvalidAccessKeyId": (Problem.DENIED, f"the access key is unknown; {_CHECK_KEYS}"),
    "SignatureDoesNotMatch": (Problem.DENIED, f"the secret key is wrong; {_CHECK_KEYS}"),
    "ExpiredToken": (Problem.DENIED, "the credentials have expired; renew AWS_SESSION_TOKEN"),
    "InvalidToken": (Problem.DENIED, "the session token is invalid; check AWS_SESSION_TOKEN"),
    "RequestTimeTooSkewed": (Problem.DENIED, "the clocks differ too much; check this machine's"),
    "AuthorizationHeaderMalformed": _WRONG_REGION,
    "PermanentRedirect": _WRONG_REGION,
}
_FULL = Problem.FULL, "the storage is full; free some space or raise its quota"
_DENIED = Problem.DENIED, "access is denied; check the credentials and the bucket's policy"
_STATUSES = {401: _DENIED, 403: _DENIED, 404: (Problem.MISSING, "no such object"), 507: _FULL}
_CAUSES = {  # of a request without a response; the first match counts
    "without location": _WRONG_REGION,
    "unknownissuer|no ca certificates": (
        Problem.DENIED,
        "the server's certificate is not trusted; set AWS_CA_BUNDLE to its CA's certificate",
    ),
    "certificate": (Problem.DENIED, "a TLS certificate is invalid, expired or for another host"),
    "invalidcontenttype": (Problem.DOWN, "the server does not use TLS; check AWS_ENDPOINT_URL"),
    "dns error": (Problem.DOWN, "cannot resolve the server's name"),
    "connection ?refused": (Problem.DOWN, "the server refuses connections"),
    "timed ?out": (Problem.DOWN, "the server does not respond"),
    "invalid (list|multipart) response|etag header": (
        Problem.DOWN,
        "the response is not from an S3 server; check AWS_ENDPOINT_URL",
    ),
}


def http_status(error: BaseException) -> int:
    """Return the status of the response that caused an error, or 0."""
    match = re.search(r"status code: (\d{3})", str(error))
    return int(match[1]) if match else 0


def is_busy(error: BaseException) -> bool:
    """Return whether the server has responded that the request should be repeated later."""
    return http_status(error) in {429, 500, 502, 503, 504}


def classify(error: BaseException) -> tuple[Problem, str]:
    """Return the class of an error and its reason."""
    text, status = str(error), http_status(error)
    match = re.search(r"(?:<Code>|\(code: )([A-Za-z]{1,60})\b", text)
    code = match[1] if match else ""
    if code in _CODES:
        return _CODES[code]
    if re.search("Quota|StorageFull|InsufficientCapacity", code):
        return _FULL
    if status in _STATUSES or code == "AccessDenied":
        return _STATUSES.get(status, _DENIED)
    if status or code:
        return Problem.DOWN, f"the server responds with the error {status or ''} {code}".strip()
    text = re.sub(r"https?://\S+", "", text).lower()  # a name could look like a cause
    causes = (result for pattern, result in _CAUSES.items() if re.search(pattern, text))
    return next(causes, (Problem.DOWN, "the connection to the server failed"))
