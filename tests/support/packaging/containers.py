"""``docker run --read-only`` and ``docker exec`` without Docker. Needs root and namespaces."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Self

from tests.support.cluster.processes import children_of
from tests.support.kubernetes import container
from tests.support.packaging.dockerfile import Image
from tests.support.waiting import eventually

# A command prefix that runs the command in a network namespace with only loopback.
OFFLINE = ("unshare", "--net", "sh", "-c", 'ip link set lo up; exec "$@"', "sh")


class RunningContainer:
    """A running container, removed when the context exits.

    It shares this process's network, unless the command ``prefix`` creates another one.
    ``volumes`` outlast it, and are created if necessary.
    """

    def __init__(
        self,
        image: Image,
        *prefix: str,
        environment: Mapping[str, str] | None = None,
        volumes: Mapping[str, Path] | None = None,
    ) -> None:
        self._image, self._volumes = image, volumes or {}
        self._directory = tempfile.TemporaryDirectory(prefix="anchor-container-")
        self._process = self._start(Path(self._directory.name), prefix, environment or {})

    def _start(
        self, directory: Path, prefix: tuple[str, ...], environment: Mapping[str, str]
    ) -> subprocess.Popen[bytes]:
        image = self._image
        scratch, hosts = directory / "scratch", directory / "hosts"
        mounts = [(str(hosts), "/etc/hosts", True)]
        for path in image.volumes:
            volume = self._volumes.get(path, directory / Path(path).name)
            if not volume.exists():  # Docker also copies the owner and the mode.
                subprocess.run(["cp", "--archive", f"{image.root}{path}", volume], check=True)
            mounts.append((str(volume), path, False))
        scratch.mkdir()
        hosts.write_text("127.0.0.1 localhost\n")
        specification = container.Container(
            network="/proc/self/ns/net",
            root=str(image.root),
            scratch=str(scratch),
            host_name="container",
            mounts=mounts,
            user=image.user,
            group=image.user,
            groups=[],
            is_root_read_only=True,
            may_gain_privileges=False,
            dropped=[],
            directory=image.directory,
            command=[*image.entrypoint, *image.command],
            environment={**image.environment, **environment},
        )
        file = directory / "container.json"
        file.write_text(json.dumps(specification._asdict()))
        return subprocess.Popen([*prefix, sys.executable, str(container.__file__), str(file)])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()
        self._directory.cleanup()

    def _first_process(self) -> int:
        """Return the host PID of the container's PID 1, waiting until it exists."""
        return eventually("the container has started", lambda: children_of(self._process.pid))[0]

    def execute(self, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command in the container."""
        nsenter = [shutil.which("nsenter") or "nsenter", f"--target={self._first_process()}"]
        nsenter += ["--all", f"--setuid={self._image.user}", f"--setgid={self._image.user}"]
        return subprocess.run(
            [*nsenter, *command],
            env=self._image.environment,
            capture_output=True,
            text=True,
            check=False,
        )

    def stop(self) -> int:
        """Send SIGTERM, like ``docker stop``, and return the exit code."""
        os.kill(self._first_process(), signal.SIGTERM)
        return self.wait()

    def wait(self) -> int:
        """Return the exit code, like ``docker wait``."""
        return self._process.wait(300)
