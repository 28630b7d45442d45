"""Generate the Python modules for the .proto files.

Run ``python proto/generate.py`` from any directory, with grpcio-tools installed. ``--check`` writes
nothing, and exits with 1 if the committed modules are out of date.
"""

from __future__ import annotations

import argparse
import re
import sys
import tempfile
from pathlib import Path

import grpc_tools
from grpc_tools import protoc

ROOT = Path(__file__).resolve().parent.parent
SOURCES = [ROOT / "proto" / "anchor" / "v1", ROOT / "proto" / "etcd" / "v3"]
PACKAGE_OF = {
    "snapshot": "etcd/snapshot",
    "raft": "transport",
    "forward": "transport",
    "fsm": "fsm",
}
PACKAGE_OF |= dict.fromkeys(("etcd", "lock", "election", "health"), "etcd")
# protoc makes each module reject every protobuf older than protoc itself. The modules only pass a
# serialized descriptor to functions that older versions have too, so the check is removed, and
# tests/packaging/test_install.py runs them with the oldest version that pyproject.toml allows.
VERSION_CHECK = re.compile(
    r"^from google.protobuf import runtime_version .*\n"
    r"|^_runtime_version.ValidateProtobufRuntimeVersion\([^)]*\)\n",
    re.MULTILINE,
)


def generated() -> dict[Path, str]:
    """Return the text of every generated module by its destination path."""
    texts: dict[Path, str] = {}
    with tempfile.TemporaryDirectory() as out:
        arguments = ["protoc", f"--python_out={out}", f"--pyi_out={out}"]
        arguments += [f"-I{directory}" for directory in SOURCES]
        arguments += [f"-I{Path(grpc_tools.__file__).parent / '_proto'}"]
        arguments += [f"{name}.proto" for name in PACKAGE_OF]
        if protoc.main(arguments) != 0:
            raise SystemExit("protoc failed")
        for name, package in PACKAGE_OF.items():
            for extension in ("py", "pyi"):
                text = (Path(out) / f"{name}_pb2.{extension}").read_text()
                # protoc ignores Python packages and imports sibling modules by their bare name.
                text = re.sub(r"(?m)^(?=import \w+_pb2 )", f"from anchor.{package} ", text)
                text = VERSION_CHECK.sub("", text)
                texts[ROOT / "anchor" / package / f"{name}_pb2.{extension}"] = text
    return texts


def main() -> int:
    """Write the modules, or with ``--check`` list those that are out of date."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true")
    check = parser.parse_args().check
    stale = [
        (path, text)
        for path, text in generated().items()
        if not path.exists() or path.read_text() != text
    ]
    for path, text in stale:
        print(f"{'out of date' if check else 'wrote'}: {path.relative_to(ROOT)}")
        if not check:
            path.write_text(text)
    return 1 if check and stale else 0


if __name__ == "__main__":
    sys.exit(main())
