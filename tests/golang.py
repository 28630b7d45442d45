"""Compiles the tests' Go programs with Debian's Go and etcd's client library."""

from __future__ import annotations

import hashlib
import os
import subprocess
from pathlib import Path

from tests.debian import locked, require_packages

CACHE = Path(__file__).parent.parent / ".cache" / "go"

# The dependencies of etcd's client. Its source package also depends on a hundred packages that only
# the server needs.
PACKAGES = (
    "golang-go",
    "golang-1.19-go",
    "golang-1.19-src",
    "golang-etcd-server-dev",
    "golang-github-coreos-go-semver-dev",
    "golang-github-coreos-go-systemd-dev",
    "golang-github-coreos-pkg-dev",
    "golang-github-gogo-protobuf-dev",
    "golang-github-golang-protobuf-1-3-dev",
    "golang-github-google-uuid-dev",
    "golang-go.uber-atomic-dev",
    "golang-go.uber-multierr-dev",
    "golang-go.uber-zap-dev",
    "golang-golang-x-net-dev",
    "golang-golang-x-sys-dev",
    "golang-golang-x-text-dev",
    "golang-google-genproto-dev",
    "golang-google-grpc-dev",
)


def build_program(source: Path) -> Path:
    """Compile a directory of Go files unless it is cached, and return the program.

    Skips the test if Go cannot be fetched. The first build takes a minute of CPU time.
    """
    debian = require_packages("bookworm", *PACKAGES) / "usr"
    content = b"".join(path.read_bytes() for path in sorted(source.glob("*.go")))
    program = CACHE / f"{source.name}-{hashlib.sha256(content).hexdigest()[:12]}"
    with locked(CACHE):
        if not program.exists():
            settings = {
                "GOROOT": str(debian / "lib/go-1.19"),
                "GOPATH": str(debian / "share/gocode"),
                "GOCACHE": str(CACHE / "cache"),
                "GO111MODULE": "off",
                "CGO_ENABLED": "0",
                "GOGC": "off",  # the compiler is short-lived, so it needs no garbage collection
                "GOMEMLIMIT": "1GiB",  # unless it reaches this limit
            }
            build = [str(debian / "bin/go"), "build", "-o", str(program), "."]
            subprocess.run(build, cwd=source, env=os.environ | settings, check=True)
    return program
