"""Lists the backups in S3 through a child process, which keeps obstore out of the node.

The child runs this file. It writes one line of JSON for each object, and then one for the outcome.
"""

from __future__ import annotations

import json
import signal
import sys
import time
from dataclasses import asdict
from pathlib import Path

import gevent

from anchor.node.backups.directory import BackupListing, build_listing, list_objects
from anchor.node.backups.subprocess_io import ChildProcess
from anchor.storage.locations import LocationError, StoredObject

TIMEOUT_SECONDS = 300.0  # the requests have shorter timeouts of their own


def list_remote_backups(
    address: str, timeline: str, node_id: str, *, is_urgent: bool = False
) -> BackupListing | str:
    """Return the listing, or the reason why there is none. Blocks only the calling greenlet."""
    line = json.dumps(address).encode() + b"\n"
    try:
        child = ChildProcess(Path(__file__), line, is_urgent=is_urgent)
    except OSError as error:
        return f"cannot start a process: {error.strerror or error}"
    objects: list[StoredObject] = []
    output = ""
    try:
        for line in child.lines(TIMEOUT_SECONDS):
            if not line.startswith(b"{"):  # unexpected output, such as a traceback
                output = line.decode(errors="replace").strip() or output
            elif "failure" in (fields := json.loads(line)):
                return fields["failure"] or build_listing(objects, timeline, node_id, time.time())
            else:
                objects.append(StoredObject(**fields))
    except gevent.Timeout:
        return "it does not respond"
    finally:
        child.terminate(signal.SIGKILL)
    return f"the listing process exited unexpectedly: {output}"


def main() -> None:
    """Read an address from stdin, and list the backups there."""
    from anchor.storage.locations.s3 import S3Location  # noqa: PLC0415 - loads obstore

    address = json.loads(sys.stdin.buffer.readline())
    failure = ""
    try:
        for stored in list_objects(S3Location(address)):
            sys.stdout.write(f"{json.dumps(asdict(stored))}\n")
    except LocationError as error:
        failure = error.reason
    sys.stdout.write(f"{json.dumps({'failure': failure})}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    main()
