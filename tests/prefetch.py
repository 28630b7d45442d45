"""``python -m tests.prefetch``: fetches the larger programs of the system tests.

``.ci/run`` does this beside the default tier, so that no system test waits for a download. A
failure is left to the test that needs the program.
"""

from __future__ import annotations

import time
from functools import partial

import pytest

from tests.console.people import programs as login_programs
from tests.kubernetes.programs import helm
from tests.packaging import bare_host, interpreters
from tests.support.backup.location_keys import age_program
from tests.support.console import chromium
from tests.support.etcd import kubeadm, servers
from tests.support.etcd.client_programs import go_program
from tests.support.etcd.lua import unpack_lua
from tests.support.programs import minio, openssh, prometheus, pypi, seaweedfs, strace

STEPS = {
    "etcd 3.5": partial(servers.program, "etcd"),
    "etcd 3.4": partial(servers.program, "etcd", "bookworm"),
    "Kubernetes": partial(kubeadm.program, "kubeadm"),
    "Helm": helm,
    "SeaweedFS": seaweedfs.program,
    "MinIO": minio.program,
    "Prometheus": prometheus.prometheus,
    "OpenSSH": openssh.unpack,
    "strace": strace.command,
    "an old Python": partial(interpreters.find_python, interpreters.TOO_OLD),
    "the newest Python": partial(interpreters.find_python, interpreters.TOO_NEW),
    "glibc 2.28 and BusyBox": bare_host.fetch,
    "Lua": unpack_lua,
    "age": age_program,
    "Rust's etcd client": partial(pypi.environment, "tonic"),
    "Chromium": chromium.unpack,
    "oauth2-proxy": login_programs.proxy_directory,
    "oidc-provider": login_programs.provider_command,
    "etcd's Go client": go_program,
}


def main() -> None:
    for name, step in STEPS.items():
        started = time.monotonic()
        try:
            step()
        except (Exception, pytest.skip.Exception) as error:  # noqa: BLE001 - see the docstring
            print(f"{name}: not available: {error}", flush=True)
        else:
            print(f"{name}: {time.monotonic() - started:.0f} s", flush=True)


if __name__ == "__main__":
    main()
