"""Fetches each gRPC library, and gives the command that runs its driver."""

from __future__ import annotations

import sys
from pathlib import Path

from tests.support.programs import conda, debian, golang, npm, pypi

DRIVERS = Path(__file__).parent / "drivers"
JAVA_PACKAGES = "libgrpc-java", "libguava-java", "libnetty-java", "libperfmark-java"


def _tonic() -> list[str | Path]:
    (packages,) = pypi.environment("tonic").glob("lib/python*/site-packages")
    return ["env", f"PYTHONPATH={packages}", sys.executable, "-m", f"{__package__}.drivers.tonic"]


def _grpcio() -> list[str | Path]:
    return [sys.executable, "-m", f"{__package__}.drivers.grpcio"]


def _grpc_go() -> list[str | Path]:
    return [golang.build_program(DRIVERS)]


def _grpc_js() -> list[str | Path]:
    return npm.command(DRIVERS / "driver.js")


def _grpc_java() -> list[str | Path]:
    jars = debian.require_packages("trixie", *JAVA_PACKAGES) / "usr/share/java/*"
    java = conda.require_package("openjdk=21") / "java"
    # The optimizing compiler would take more time than it saves.
    return [java, "-XX:TieredStopAtLevel=1", "--class-path", jars, DRIVERS / "Driver.java"]


COMMANDS = {
    "tonic": _tonic,
    "grpcio": _grpcio,
    "grpc-go": _grpc_go,
    "grpc-js": _grpc_js,
    "grpc-java": _grpc_java,
}
