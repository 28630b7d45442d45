"""Which annotations the bytecode in ``anchor.pyz`` keeps."""

from __future__ import annotations

import dataclasses
import marshal
import re
import runpy
import typing

import pytest

from tests.support.packaging.built_file import ROOT

compiled = runpy.run_path(str(ROOT / ".build" / "bytecode.py"))["compiled"]

SOURCE = b"""
import dataclasses, typing
LIMIT: int = 3

@dataclasses.dataclass
class Member:
    name: str
    port: int = 7001

    async def ping(self, *hosts: str, timeout: float = 1.0) -> bool:
        return True

class Pair(typing.NamedTuple):
    key: bytes

def outer[T](value: T, /) -> T:
    def inner(**options: int) -> None: ...
    return inner
"""
FUNCTION_READERS = r"singledispatch|__annotat|annotationlib|get_annotations|inspect\.signature"
HINT_READERS = r"typing( import .*|\.)get_type_hints"


def load(name, header=b""):
    names = {"__name__": __name__}
    exec(marshal.loads(compiled(name, header + SOURCE)[16:]), names)  # noqa: S102, S302 - ours
    return names


@pytest.mark.parametrize("header", [b"", b"from __future__ import annotations"])
def test_our_modules_keep_only_the_annotations_of_fields(header):
    names = load("site-packages/anchor/members.py", header)
    for function in (names["outer"], names["outer"](1), names["Member"].ping):
        assert function.__annotate__ is None
    assert not {"__annotate__", "__annotations__"} & names.keys()
    assert names["LIMIT"] == 3
    assert dataclasses.asdict(names["Member"]("a")) == {"name": "a", "port": 7001}
    assert typing.get_type_hints(names["Member"]) == {"name": str, "port": int}
    assert names["Pair"]._fields == ("key",)


def test_other_packages_keep_all_annotations():
    names = load("site-packages/falcon/members.py")
    assert names["outer"](1).__annotations__ == {"options": int, "return": None}


def test_anchor_reads_no_annotations_of_functions():
    """Such code would work in all other tests, and fail in the built file."""
    sources = {path: path.read_text() for path in (ROOT / "anchor").rglob("*.py")}
    assert [path for path in sources if re.search(FUNCTION_READERS, sources[path])] == []
    hint_readers = [path for path in sources if re.search(HINT_READERS, sources[path])]
    assert hint_readers == [ROOT / "anchor/tui/model/status.py"]  # of dataclasses
