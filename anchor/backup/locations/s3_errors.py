"""Turns obstore's errors into one stable line.

Its messages span many lines and quote the server's response, which can hold the access key, the
session token and a request ID. Only the status and S3's error code are taken from a response.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.backup.locations.interface import Problem
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from anchor.security.s3_config import S3Config

_CHECK_KEYS = "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
_WRONG_REGION = Problem.DENIED, "the bucket is in another region; set AWS_REGION"
_NOT_S3 = "the response is not from an S3 server; check AWS_ENDPOINT_URL"
_PATH_STYLE = (
    Problem.DENIED,
    (
        "the server rejects path-style addresses; set AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true, and "
        "put the bucket into the host name of AWS_ENDPOINT_URL"
    ),
)
_CODES = {
    "SecondLevelDomainForbidden": _PATH_STYLE,  # Alibaba OSS
    "PathStyleDomainForbidden": _PATH_STYLE,  # Tencent COS
    "NoSuchBucket": (Problem.MISSING, "the bucket does not exist; create it"),
    "InvalidAccessKeyId": (Problem.DENIED, f"the access key is unknown; {_CHECK_KEYS}"),
    "SignatureDoesNotMatch": (Problem.DENIED, f"the secret key is wrong; {_CHECK_KEYS}"),
    "ExpiredToken": (Problem.DENIED, "the credentials have expired; renew AWS_SESSION_TOKEN"),
    "InvalidToken": (Problem.DENIED, "the session token is invalid; check AWS_SESSION_TOKEN"),
    "RequestTimeTooSkewed": (Problem.DENIED, "the clocks differ too much; check this machine's"),
    "InvalidObjectState": (
        Problem.DENIED,
        "the object is in an archival storage class, such as Glacier; restore it in S3 first",
    ),
    "KMS.DisabledException": (Problem.DOWN, "the KMS key is disabled; enable it"),
    "AuthorizationHeaderMalformed": _WRONG_REGION,
    "PermanentRedirect": _WRONG_REGION,
}
_FULL = Problem.FULL, "the storage is full; free some space or raise its quota"
_DENIED = Problem.DENIED, "access is denied; check the credentials and the bucket's policy"
_STATUSES = {401: _DENIED, 403: _DENIED, 404: (Problem.MISSING, _NOT_S3), 507: _FULL}
_CAUSES = {  # of a request without a response; the first match counts
    "without location": _WRONG_REGION,
    "unknownissuer|no ca certificates": (
        Problem.DENIED,
        "the server's certificate is not trusted; set AWS_CA_BUNDLE to its CA's certificate",
    ),
    "certificate": (Problem.DENIED, "a TLS certificate is invalid, expired or for another host"),
    "invalidcontenttype": (Problem.DOWN, "the server does not use TLS; check its URL"),
    "badscheme": (Problem.DENIED, "the server's URL must start with https://"),
    "dns error": (Problem.DOWN, "cannot resolve the server's name"),
    "connection ?refused": (Problem.DOWN, "the server refuses connections"),
    "timed ?out": (Problem.DOWN, "the server does not respond"),
    "invalid (list|multipart) response|etag header": (Problem.DOWN, _NOT_S3),
    "invalid assumerole": (Problem.DOWN, "the response is not from an STS server"),
    "error sending request|response body": (Problem.DOWN, "the connection to the server failed"),
}
_INVALID_NAME = re.compile(
    r'Encountered object with invalid path: [\w ]*Path "(.*?)"(?: contained|: Encountered)',
    re.DOTALL,
)
_LOCAL_FAULTS = {  # No server is involved. The patterns match the first line.
    r"Failed to read (?:EKS )?token file '(.*)': ([^(]*\w)": (
        r"cannot read the role's token file \1: \2"
    ),
    r"Invalid encryption type": "AWS_SERVER_SIDE_ENCRYPTION is invalid; use AES256 or aws:kms",
    r'failed to parse (".*") as (\w+)': r"an AWS_* variable has the value \1, which is not a \2",
}


def http_status(error: BaseException) -> int:
    """Return the status of the response that caused an error, or 0."""
    match = re.search(r"status code: (\d{3})", str(error))
    return int(match[1]) if match else 0


def is_busy(error: BaseException) -> bool:
    """Return whether the server has responded that the request should be repeated later."""
    return http_status(error) in {429, 500, 502, 503, 504}


def classify(error: BaseException, config: S3Config) -> tuple[Problem, str]:
    """Return the class of an error and its reason, which names the server and its error code."""
    text, status = str(error), http_status(error)
    if match := _INVALID_NAME.match(text):
        return Problem.DOWN, (
            f"cannot list the object '{printable(match[1], 300)}', because its name has //, a part "
            "that is . or .., or a control character; rename or delete it"
        )
    for pattern, template in _LOCAL_FAULTS.items():
        if match := re.match(rf"Generic \w+ error: {pattern}", text):
            return Problem.DENIED, match.expand(template)
    match = re.search(r"(?:<Code>|\(code: )([A-Za-z][A-Za-z0-9.]{0,59})\b", text)
    code = match[1] if match else ""
    problem, reason = _diagnose(text, status, code)
    if server := _credentials_server(text, config):
        if status and not is_busy(error):
            problem, reason = Problem.DENIED, "check the role, its trust policy and its token"
        reason = f"cannot get the role's credentials: {reason}"
    server = server or config.endpoint or f"https://s3.{config.region}.amazonaws.com"
    if response := f"{status or ''} {code}".strip():
        return problem, f"{reason} ({server} responds with the error {response})"
    return problem, f"{reason} ({server})"


def _credentials_server(text: str, config: S3Config) -> str:
    """Return the server if the failed request was for a role's credentials, and otherwise ""."""
    if config.credentials:
        return ""
    if re.search("performing POST REDACTED|Invalid AssumeRole", text):  # Its URL holds the token.
        return f"STS at {_origin(config.sts_endpoint)}"
    match = re.search(r"Error performing [A-Z]+ (http\S+)", text)
    origin = _origin(match[1]) if match else ""
    is_s3 = origin == _origin(config.endpoint) or origin.endswith(".amazonaws.com")
    return "" if is_s3 else origin


def _origin(url: str) -> str:
    """Return a URL without its user, its default port and its path."""
    scheme, separator, rest = url.lower().partition("://")
    address = rest.partition("/")[0].rpartition("@")[2]
    return scheme + separator + address.removesuffix(":443" if scheme == "https" else ":80")


def _diagnose(text: str, status: int, code: str) -> tuple[Problem, str]:
    if code in _CODES:
        return _CODES[code]
    if code.startswith("NoSuch"):  # a key, or a multipart upload that has expired
        return Problem.MISSING, "no such object"
    if re.search("Quota|StorageFull|InsufficientCapacity", code):
        return _FULL
    if status in _STATUSES or code == "AccessDenied":
        return _STATUSES.get(status, _DENIED)
    if status or code:
        return Problem.DOWN, "the request failed"
    text = re.sub(r"https?://\S+", "", text)  # a name could look like a cause
    causes = (result for pattern, result in _CAUSES.items() if re.search(pattern, text.lower()))
    # The first words are the library's own. What it quotes follows a punctuation mark.
    summary = re.split(r"[^\w -]", re.sub(r"^Generic \w+ error: ", "", text), maxsplit=1)[0]
    return next(causes, (Problem.DOWN, f"unexpected error of the S3 client: {summary.strip()}"))
