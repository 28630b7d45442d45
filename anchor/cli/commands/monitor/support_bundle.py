"""Writes the support bundle: a gzipped tar archive of the cluster's diagnostics.

Each member's status and settings come with the findings. Its metrics and events come from its own
client port, as does the status of a member that has sent no report. A part that cannot be
read is listed in the manifest, because a broken cluster is when a bundle is needed.

The routes that a bundle reads return no values and no credentials by design. Three kinds of text
come from outside, though: the output of ``--backup-then``, the request bodies in the audit log,
and names, in which a client may have put a secret by mistake. The first two are removed entirely.
In the third, everything that looks like a secret is.
"""

from __future__ import annotations

import io
import json
import re
import tarfile
import time
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any

from anchor.cli.remote.routes import fetch_from, run_all
from anchor.cli.terminal.streams import open_output
from anchor.client import ClientError
from anchor.client.http.responses import json_object
from anchor.conventions.text import counted
from anchor.security.tokens import TOKEN_PREFIX
from anchor.settings import VERSION

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.client import Client
    from anchor.documents.status import Status

_MEMBER_FILES = {"metrics.txt": "/metrics", "events.json": "/events", "version.json": "/version"}
_CLUSTER_FILES = {
    "members.json": "/members",
    "du.json": "/du",
    "top.json": "/top",
    "slow.json": "/slow",
}
_MEMBER_SECONDS = 10.0
_SAFE_NAME = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]*")


def write(name: str, client: Client, findings: object, reports: Mapping[str, Any]) -> str:
    """Write the bundle, and return the number of missing parts as text, or "". Raises OSError."""
    with open_output(name) as file:
        contents = _Contents(client)
        contents.files["doctor.json"] = findings
        contents.collect(reports)
        now = datetime.now(UTC)
        contents.files["manifest.json"] = {
            "created": now.isoformat(timespec="seconds"),
            "version": VERSION,
            "endpoints": list(client.endpoints),
            "errors": dict(sorted(contents.errors.items())),
        }
        with tarfile.open(fileobj=file, mode="w|gz") as archive:
            for path, content in sorted(contents.files.items()):
                _add(archive, f"anchor-{now:%Y%m%dT%H%M%SZ}/{path}", redact(content))
    return counted(len(contents.errors), "part") if contents.errors else ""


def _add(archive: tarfile.TarFile, path: str, content: object) -> None:
    text = content if isinstance(content, str) else json.dumps(content, indent=2) + "\n"
    entry, encoded = tarfile.TarInfo(path), text.encode()
    entry.size, entry.mtime, entry.mode = len(encoded), int(time.time()), 0o600
    archive.addfile(entry, io.BytesIO(encoded))


class _Contents:
    """The files of a bundle, and the reason for each one that is missing, by path."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.files: dict[str, object] = {}
        self.errors: dict[str, str] = {}
        self._statuses: dict[str, Status] = {}  # by endpoint

    def collect(self, reports: Mapping[str, Any]) -> None:
        for member_id, report in reports.items():
            directory, details = _directory_of(member_id), dict(report)
            self.files[f"{directory}/status.json"] = details.pop("status")
            self.files[f"{directory}/settings.json"] = details.pop("launch")
            self.files[f"{directory}/report.json"] = details
        run_all(partial(self._identify, endpoint) for endpoint in self._client.endpoints)
        # A given endpoint is known to work from here, unlike an advertised address.
        endpoints = {status["node_id"]: endpoint for endpoint, status in self._statuses.items()}
        reachable = next(iter(endpoints.values()), None)
        for status in (*self._statuses.values(), *(each["status"] for each in reports.values())):
            for peer in status.get("peers", ()):
                if peer.get("http_address"):
                    endpoints.setdefault(peer["id"], peer["http_address"])
        tasks = [partial(self._add_member, *pair) for pair in endpoints.items()]
        if reachable is not None:
            seconds = self._client.timeout
            tasks += [
                partial(self._fetch, reachable, *pair, seconds) for pair in _CLUSTER_FILES.items()
            ]
        run_all(tasks)

    def _identify(self, endpoint: str) -> None:
        try:
            status = self._client.status(endpoint, timeout=self._member_seconds)
        except ClientError as error:
            self.errors[endpoint] = str(error)
        else:
            if isinstance(status.get("node_id"), str):
                self._statuses[endpoint] = status

    @property
    def _member_seconds(self) -> float:
        return min(self._client.timeout, _MEMBER_SECONDS)

    def _add_member(self, member_id: str, endpoint: str) -> None:
        directory = _directory_of(member_id)
        try:
            status = self._client.status(endpoint, timeout=self._member_seconds)
        except ClientError as error:
            self.errors[directory] = str(error)
            return
        if status.get("node_id") != member_id:
            self.errors[directory] = f"another node responds at {endpoint}"
            return
        self.files[f"{directory}/status.json"] = status
        if f"{directory}/settings.json" not in self.files:
            self.errors[f"{directory}/settings.json"] = "the member sent no report"
        for name, route in _MEMBER_FILES.items():
            self._fetch(endpoint, f"{directory}/{name}", route, self._member_seconds)

    def _fetch(self, endpoint: str, path: str, route: str, seconds: float) -> None:
        try:
            response = fetch_from(self._client, endpoint, route, seconds)
            is_json = path.endswith(".json")
            self.files[path] = (
                json_object(response) if is_json else response.body.decode(errors="replace")
            )
        except ClientError as error:
            self.errors[path] = str(error)


def _directory_of(member_id: str) -> str:
    """Return a member's directory. An ID such as ``..`` must not lead out of the archive."""
    return f"members/{member_id if _SAFE_NAME.fullmatch(member_id) else member_id.encode().hex()}"


_HIDDEN = "***"
_SECRETS = re.compile(
    r"(?<=the post-backup command failed: ).*"
    r"|-----BEGIN [A-Z ]*PRIVATE KEY-----.*"
    r"|AGE-SECRET-KEY-\w+"
    r"|(?<=://)[^\s/@]*:[^\s/]*(?=@)"  # the credentials in a URL
    r"|\b(?:AKIA|ASIA)[A-Z0-9]{16}\b"  # the ID of an AWS access key
    r"|\beyJ[\w=-]++\.[\w=-]++\.[\w=-]*+"  # a JWT
    # Metric names have the same prefix as tokens, but no capital letter.
    rf"|{TOKEN_PREFIX}(?=[\w-]{{0,42}}[A-Z])[\w-]{{43,}}",
    re.DOTALL | re.ASCII,
)
_AUDITED_BODY = re.compile(r"(.*?: [A-Z]+ /\S*) (?!\d{3}$).*?((?:: \d+)?)", re.DOTALL)


def redact(content: object) -> object:
    """Return a copy of a JSON value without secrets."""
    if isinstance(content, str):
        return _SECRETS.sub(_HIDDEN, content)
    if isinstance(content, list):
        return [redact(each) for each in content]
    if not isinstance(content, dict):
        return content
    if content.get("kind") == "audit" and (
        match := _AUDITED_BODY.fullmatch(str(content.get("message")))
    ):
        content = content | {"message": match.expand(rf"\1 {_HIDDEN}\2")}
    return {redact(name): redact(value) for name, value in content.items()}
