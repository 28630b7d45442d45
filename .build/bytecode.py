"""Compiles the modules of anchor.pyz. ``bundling.py`` runs this in the Python of the file.

``python bytecode.py SOURCES OUTPUT`` reads a marshalled dictionary of sources by name, and writes
one of ``.pyc`` files by the same names.

anchor's own modules lose the annotations of their functions and variables. Python would keep an
``__annotate__`` function for each annotated function, even with ``from __future__ import
annotations``. Those of a class's fields stay, because ``dataclass`` and ``NamedTuple`` read them.
Other packages keep all annotations, because they may read any of them.
"""

from __future__ import annotations

import ast
import marshal
import sys
import warnings
from importlib.util import MAGIC_NUMBER, source_hash
from pathlib import Path

OWN_PACKAGE = "site-packages/anchor/"
UNCHECKED = (1).to_bytes(4, "little")  # the flags of PEP 552: Python does not look at the source


def compiled(name: str, source: bytes) -> bytes:
    """Return the content of a module's ``.pyc`` file."""
    with warnings.catch_warnings(action="ignore"):
        module = without_annotations(source, name) if name.startswith(OWN_PACKAGE) else source
        code = compile(module, name, "exec", dont_inherit=True, optimize=0)
    return MAGIC_NUMBER + UNCHECKED + source_hash(source) + marshal.dumps(code)


def without_annotations(source: bytes, name: str) -> ast.Module:
    """Parse a module, and remove the annotations of its functions and top-level variables."""
    module = ast.parse(source, name)
    module.body = list(map(without_annotation, module.body))
    for node in ast.walk(module):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            node.returns = None
        elif isinstance(node, ast.arg):
            node.annotation = None
    return module


def without_annotation(statement: ast.stmt) -> ast.stmt:
    """Turn ``name: type = value`` into ``name = value``, and return other statements unchanged."""
    if isinstance(statement, ast.AnnAssign) and statement.value:
        return ast.copy_location(ast.Assign([statement.target], statement.value), statement)
    return statement


if __name__ == "__main__":
    sources = marshal.loads(Path(sys.argv[1]).read_bytes())  # noqa: S302 - from the build
    bytecode = {name: compiled(name, source) for name, source in sources.items()}
    Path(sys.argv[2]).write_bytes(marshal.dumps(bytecode))
