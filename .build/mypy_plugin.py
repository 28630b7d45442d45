"""Makes mypy reject ``document.get("name")`` if the ``TypedDict`` has no such field.

mypy itself checks only subscripts, but optional fields are read with ``get``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from mypy.errorcodes import TYPEDDICT_ITEM
from mypy.plugin import Plugin
from mypy.plugins.common import try_getting_str_literals
from mypy.plugins.default import typed_dict_get_callback
from mypy.types import TypedDictType

if TYPE_CHECKING:
    from collections.abc import Callable

    from mypy.plugin import MethodContext
    from mypy.types import Type


def _check_get(call: MethodContext) -> Type:
    if isinstance(call.type, TypedDictType) and call.args and call.args[0]:
        for name in try_getting_str_literals(call.args[0][0], call.arg_types[0][0]) or ():
            if name not in call.type.items:
                text = f'TypedDict "{call.type.fallback.type.name}" has no key "{name}"'
                call.api.fail(text, call.context, code=TYPEDDICT_ITEM)
    return typed_dict_get_callback(call)


class _FieldNames(Plugin):
    def get_method_hook(self, fullname: str) -> Callable[[MethodContext], Type] | None:
        return _check_get if fullname == "typing.Mapping.get" else None


def plugin(_version: str) -> type[Plugin]:
    """Return the plugin. mypy calls this."""
    return _FieldNames
