"""Executes a Dockerfile without Docker, as root. Supports only what ours uses."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

CA_STORE = "/etc/ssl/certs/ca-certificates.crt"


@dataclass(frozen=True)
class Image:
    """An image's root directory and run configuration."""

    root: Path
    directory: str = "/"
    environment: dict[str, str] = field(default_factory=dict)
    user: int = 0
    volumes: Sequence[str] = ()
    entrypoint: Sequence[str] = ()
    command: Sequence[str] = ()
    health: Sequence[str] = ()  # the HEALTHCHECK command


def build_image(
    context: Path,
    bases: Mapping[str, Path],
    work_directory: Path,
    *,
    is_online: bool,
) -> Image:
    """Execute the Dockerfile in ``context`` and return the last stage.

    ``bases`` maps base image names to their roots. ``work_directory`` must be empty. Without
    ``is_online``, the steps have no network.
    """
    visible_context = work_directory / "context"
    copy_context(context, context / "Dockerfile.dockerignore", visible_context)
    stages: dict[str, Image] = {}
    image = Image(work_directory)
    for instruction, rest in steps(context / "Dockerfile"):
        if instruction == "ARG":
            continue  # they name mirrors, and have no default
        if instruction == "FROM":
            base, _, name = rest.partition(" AS ")
            image = Image(work_directory / f"stage{len(stages)}")
            if base == "scratch":
                image.root.mkdir()
            else:
                run("cp", "--archive", bases[base], image.root)
            stages[name or "last"] = image
        elif instruction == "COPY":
            stage = re.match(r"--from=(\w+) ", rest)
            source, target = rest.split()[-2:]
            origin = stages[stage[1]].root if stage else visible_context
            directory = image.root / image.directory.strip("/") / target.strip("/")
            directory.mkdir(parents=True, exist_ok=True)
            run("cp", "--archive", f"{origin / source.strip('/')}/.", directory)
        elif instruction == "RUN":
            run_inside(image, rest, is_online=is_online)
        else:
            image = configured(image, instruction, rest)
    return image


def run_inside(image: Image, script: str, *, is_online: bool) -> None:
    """Execute a RUN instruction. Online, it resolves names and trusts CAs as this machine does."""
    processes = image.root / "proc"
    processes.mkdir(exist_ok=True)
    command = ["unshare", "--pid", "--fork", f"--mount-proc={processes}"]
    if is_online:
        for path in ("/etc/hosts", "/etc/resolv.conf", CA_STORE):
            shutil.copy(path, f"{image.root}{path}")
        command += ["env", f"SSL_CERT_FILE={CA_STORE}", f"PIP_CERT={CA_STORE}"]
    else:
        command += ["--net"]
    run(*command, "chroot", image.root, "/bin/sh", "-c", f"cd {image.directory} && {script}")


def steps(dockerfile: Path) -> Iterator[tuple[str, str]]:
    """Yield each instruction and its arguments."""
    lines = dockerfile.read_text().splitlines()
    text = "\n".join(line for line in lines if not line.startswith("#"))
    for line in filter(None, text.replace("\\\n", " ").splitlines()):
        instruction, _, rest = line.partition(" ")
        yield instruction, rest.strip()


def copy_context(context: Path, ignored: Path, target: Path) -> None:
    """Copy the part of a build context that an allow-list ``.dockerignore`` includes."""
    everything, *patterns = [
        line for line in ignored.read_text().splitlines() if not line.startswith("#")
    ]
    assert everything == "*"
    target.mkdir()
    for name in (pattern[1:] for pattern in patterns if pattern.startswith("!")):
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        if (context / name).is_dir():
            unwanted = shutil.ignore_patterns("__pycache__")
            shutil.copytree(context / name, target / name, symlinks=True, ignore=unwanted)
        elif (context / name).exists():
            shutil.copy(context / name, target / name)


def configured(image: Image, instruction: str, rest: str) -> Image:
    """Apply an instruction that changes only the image's configuration."""
    changed: dict[str, Any] = {}
    match instruction:
        case "ENV":
            changed["environment"] = image.environment | variables(rest)
        case "WORKDIR":
            changed["directory"] = rest
        case "USER":
            changed["user"] = int(rest.partition(":")[0])
        case "VOLUME":
            changed["volumes"] = rest.split()
        case "ENTRYPOINT" | "CMD":
            changed[{"CMD": "command"}.get(instruction, "entrypoint")] = json.loads(rest)
        case "HEALTHCHECK":
            changed["health"] = json.loads(rest.partition(" CMD ")[2])
        case "EXPOSE":
            pass
        case _:
            raise NotImplementedError(f"{instruction} {rest}")
    return replace(image, **changed)


def variables(rest: str) -> dict[str, str]:
    """Parse the arguments of ENV."""
    pairs = (word.partition("=") for word in shlex.split(rest))
    return {name: value for name, _, value in pairs}


def run(*command: str | Path) -> None:
    """Run a command, and raise StepError if it fails."""
    environment = {"PATH": "/usr/local/bin:/usr/local/sbin:/usr/bin:/usr/sbin:/bin:/sbin"}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise StepError(f"{shlex.join(map(str, command))}: {done.stdout}{done.stderr}")


class StepError(Exception):
    """A build step failed. The message includes its output."""
