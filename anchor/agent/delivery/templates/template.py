"""Renders a Jinja2 template. Import this module only if there is one, because it loads Jinja2.

A template gets ``keys``, which maps relative names to text, ``hostname``, ``env`` and the filters
of ``_Environment``. It may include the files in and below its directory.
It also gets ``services`` (:mod:`anchor.agent.delivery.templates.services`), and all of their
``instances``.

Jinja2 confuses the members of a mapping with its methods: ``keys.items`` is never the key
``items``, and ``keys['items']`` is the method if that key is missing. Here, only a call such as
``keys.items()`` means a method.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import socket
from collections.abc import Mapping
from datetime import date
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import jinja2
from jinja2 import nodes, runtime
from jinja2.loaders import split_template_path
from jinja2.utils import missing

from anchor.agent.delivery.target import DeliveryError, NoKeysError
from anchor.agent.delivery.templates.errors import KEY_EXAMPLES, Literals, describe
from anchor.agent.delivery.templates.metadata import (
    Metadata,
    MetadataError,
    MetadataText,
    Origin,
    UnsafeText,
    error_about,
    keeping_origin,
    method_of,
    unguarded,
)
from anchor.agent.delivery.templates.services import ServiceMap, Services
from anchor.conventions.files import read_text
from anchor.conventions.rollouts import digest_of
from anchor.conventions.text import printable
from anchor.formats.documents import yaml_text
from anchor.formats.typed_values import as_text

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.agent.delivery.source import Input
    from anchor.formats.keys import Keys

# ruff: noqa: ANN401 - a template can pass any value

_MAX_OUTPUTS = 8  # A rollout also renders the earlier keys that its records name.
_METHOD_FILTER = "_method"
_TRUE, _FALSE = ("true", "yes", "on", "1"), ("false", "no", "off", "0")
_TEXT_FILTERS = (
    "b64decode",
    "b64encode",
    "from_json",
    "from_yaml",
    "lower",
    "replace",
    "trim",
    "upper",
)


class Template:
    """A template file. Each ``render`` reads it again, with the files that it includes.

    The same keys and files give the same output, even if the template uses chance or the time.
    Otherwise each comparison with the destination would reload the program.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        on_skipped: Callable[[dict[bytes, str]], object],
        *,
        allows_empty: bool = False,
        typed: bool = False,
        warn: Callable[[str], object] = lambda _: None,
    ) -> None:
        self._warn = warn
        self._uncovered: set[str] = set()  # the services that were warned of
        self._on_skipped = on_skipped
        self.path = Path(path)
        self._allows_empty = allows_empty
        self._typed = typed
        self._skipped: dict[bytes, str] = {}  # in the last rendering of current keys
        self._outputs: dict[bytes, bytes] = {}  # by a digest of their input; the last used is last

    def render(self, keys: Input) -> bytes:
        """Return the output in UTF-8. Raises DeliveryError, which names the line.

        ``on_skipped`` gets a malformed instance and its fault once, until that has been corrected.
        """
        texts = _Keys(as_text(keys) if self._typed else keys)
        services, literals, loader = Services(keys), Literals(), _Loader(self.path.parent)
        try:
            output = self._render(texts, services, literals, loader)
        finally:
            if not keys.is_past:
                self._on_skipped(dict(sorted(services.skipped.items() - self._skipped.items())))
                self._skipped = services.skipped
                self._warn_of_uncovered(services, literals)
        names = (prefix + name for prefix, names in keys.prefixes.items() for name in names)
        is_empty = services.skipped and all(name in services.skipped for name in names)
        if is_empty and not texts.is_used and not self._allows_empty:
            raise NoKeysError(
                "no key is a valid instance, so the file stays as it is; "
                "--allow-empty would write it without any"
            )
        return self._first_output(keys, loader.sources, output)

    def _first_output(self, keys: Input, sources: dict[str, str], output: bytes) -> bytes:
        """Return what the same input gave before, or else remember this output."""
        inputs = [*map(digest_of, keys.prefixes.values())], sorted(sources.items())
        digest = hashlib.sha256(ascii(inputs).encode()).digest()
        self._outputs[digest] = output = self._outputs.pop(digest, output)
        if len(self._outputs) > _MAX_OUTPUTS:
            del self._outputs[next(iter(self._outputs))]
        return output

    def _warn_of_uncovered(self, services: Services, literals: Literals) -> None:
        for name in sorted(services.uncovered - self._uncovered):
            self._uncovered.add(name)
            shown = printable(literals.shown(name), 80)
            self._warn(
                f"the template uses the service {shown}, which no prefix covers, so it is empty; "
                f"add its prefix, such as services/{shown}/"
            )

    def _render(
        self, keys: _Keys, services: Services, literals: Literals, loader: _Loader
    ) -> bytes:
        source = loader.read(self.path)
        environment = _Environment(loader, "\r\n" if "\r\n" in source else "\n", literals)
        try:
            code = environment.compile(source, self.path.name, str(self.path))
            template = jinja2.Template.from_code(environment, code, environment.make_globals(None))
            return services.without_faulty(
                lambda shown: template.render(keys=keys, services=shown, instances=shown)
            ).encode()
        except Exception as error:  # noqa: BLE001 - an expression can raise anything
            raise DeliveryError(describe(error, self.path, literals)) from None


class _Loader(jinja2.BaseLoader):
    """Records the text of each file that a rendering reads."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.sources: dict[str, str] = {}

    def read(self, path: Path) -> str:
        try:
            self.sources[str(path)] = source = read_text(path)
        except OSError as error:
            raise DeliveryError(f"cannot read the template {path}: {error.strerror}") from None
        return source

    def get_source(self, environment: jinja2.Environment, template: str) -> Any:  # noqa: ARG002 - Jinja2's signature
        path = self._directory.joinpath(*split_template_path(template))  # which rejects ..
        if not os.path.isfile(path):  # noqa: PTH113 - any error means that it is not found
            raise jinja2.TemplateNotFound(template)
        return self.read(path), str(path), None


class _Keys(Mapping[str, str]):
    """Decodes on access, so that a binary key fails only the templates that use it."""

    def __init__(self, keys: Keys) -> None:
        self._input = keys
        self.is_used = False

    def __getitem__(self, name: str) -> str:
        self.is_used = True
        return self._input.text_of(_encoded(name))

    def __contains__(self, name: object) -> bool:
        return _encoded(name) in self._input.keys

    def __iter__(self) -> Iterator[str]:
        return map(self._input.name_of, self._input.keys)

    def __len__(self) -> int:
        return len(self._input.keys)

    def __repr__(self) -> str:
        return repr(dict(self))

    def describe_missing(self, name: object) -> str:
        """Return the error message for a name that no prefix has."""
        full = " or ".join(f"'{os.fsdecode(prefix)}{name}'" for prefix in self._input.prefixes)
        return f"there is no key {full}; set it, or use the filter default"


def _encoded(name: object) -> bytes:
    return str(name).encode()


class _Variables(jinja2.StrictUndefined):
    """``env``, which has members but no value.

    ``{{ env }}`` is a likely mistake for ``{{ keys.env }}``, and must not write the host's secrets.
    """

    def __contains__(self, name: object) -> bool:  # type: ignore[override]  # the base only raises
        return str(name) in os.environ


class _Context(runtime.Context):
    def resolve_or_missing(self, key: str) -> Any:
        """Build ``instances`` only if the template mentions it, because that parses all keys."""
        value = super().resolve_or_missing(key)
        if key == "instances" and isinstance(value, ServiceMap):
            return [instance for service in value.values() for instance in service]
        return value


class _Environment(jinja2.Environment):
    context_class = _Context

    def __init__(self, loader: _Loader, newline: Any, literals: Literals) -> None:
        super().__init__(
            loader=loader,
            keep_trailing_newline=True,
            newline_sequence=newline,
            finalize=_defined,
        )
        self._literals = literals
        self.undefined = self._undefined  # type: ignore[assignment]  # Jinja2 only calls it
        variables = _Variables("write a variable as {{ env.NAME }}, or a key as {{ keys.env }}")
        self.globals |= {"hostname": socket.gethostname(), "env": variables}
        self.filters |= {
            "bool": _bool,
            "b64encode": lambda value: base64.b64encode(str(_defined(value)).encode()).decode(),
            "b64decode": _b64decode,
            "from_json": _from_json,
            "from_yaml": _from_yaml,
            "to_json": _to_json,
            "tojson": _to_json,  # Jinja2's own escapes for HTML, and hides which key is missing
            "to_yaml": lambda value: yaml_text(_to_json(value)),
            "int": partial(_number, self.filters["int"]),
            "float": partial(_number, self.filters["float"]),
            _METHOD_FILTER: self._method,
        }
        self.filters |= {name: keeping_origin(self.filters[name]) for name in _TEXT_FILTERS}

    def compile(self, source: Any, name: Any = None, filename: Any = None, *rest: Any) -> Any:
        """Compile a template, in which ``a.b()`` prefers the method ``b`` to the member."""
        tree = self.parse(source, name, filename)
        self._literals.add(tree)
        for call in [*tree.find_all(nodes.Call)]:
            if isinstance(callee := call.node, nodes.Getattr):
                arguments = [nodes.Const(callee.attr)]
                call.node = nodes.Filter(callee.node, _METHOD_FILTER, arguments, [], None, None)
                call.node.set_lineno(callee.lineno)
        tree.set_environment(self)
        return super().compile(tree, name, filename, *rest)

    def _undefined(
        self, hint: str | None = None, obj: Any = missing, name: Any = None, **options: Any
    ) -> jinja2.Undefined:
        """Return the result of a failed lookup. Its error never has a computed name."""
        shown = self._literals.shown(name)
        if isinstance(obj, _Keys):
            hint = obj.describe_missing(shown)
        elif obj is os.environ:
            hint = f"there is no environment variable {shown}; set it, or use the filter default"
        elif obj is missing and not hint:
            hint = f"'{name}' is undefined; write a key as {KEY_EXAMPLES}"
        return jinja2.StrictUndefined(hint, obj, shown, **options)

    def _method(self, owner: Any, name: str) -> Any:
        if isinstance(owner, MetadataText):
            return method_of(owner, name)
        return super().getattr(os.environ if isinstance(owner, _Variables) else owner, name)

    def getattr(self, obj: Any, attribute: str) -> Any:
        if isinstance(obj, Mapping | _Variables):
            return self.getitem(obj, attribute)
        return super().getattr(obj, attribute)

    def getitem(self, obj: Any, argument: Any) -> Any:
        if isinstance(obj, _Variables):
            obj, argument = os.environ, str(argument)
        if not isinstance(obj, Mapping):
            found = super().getitem(obj, argument)
            if not isinstance(found, jinja2.Undefined):
                return found
        elif isinstance(obj, ServiceMap) or argument in obj:
            return obj[argument]
        if isinstance(obj, Metadata):
            name = self._literals.shown(argument)
            member = name if obj.name else ""
            error: Any = partial(MetadataError, Origin(obj.key, obj.name or name), member=member)
            subject = f"its member {name}" if obj.name else "it"
            hint = f"{subject} is missing; set it, or use the filter default"
            return self.undefined(hint, exc=error)
        return self.undefined(None, obj, argument)


def _defined(value: Any) -> Any:
    """Fail for a missing key in a list or a mapping, which would be printed as ``Undefined``."""
    if isinstance(value, jinja2.StrictUndefined):
        str(value)
    elif isinstance(value, list | tuple | dict):
        for each in value.values() if isinstance(value, dict) else value:
            _defined(each)
    return value


def _number(convert: Any, value: Any, default: Any = None, *rest: Any, **options: Any) -> Any:
    """Apply Jinja2's ``int`` or ``float``, but fail where they would silently give 0."""
    number = convert(value, default, *rest, **options)
    if number is None:
        raise error_about(
            value, "the value is not a number; correct it, or give the filter a default"
        )
    return number


def _bool(value: Any) -> bool:
    word = str(value).strip().lower()
    if word not in _TRUE + _FALSE:
        raise error_about(value, f"bool: the value must be one of {', '.join(_TRUE + _FALSE)}")
    return word in _TRUE


def _b64decode(value: Any) -> str:
    try:
        return base64.b64decode("".join(str(value).split()), validate=True).decode()
    except UnicodeDecodeError:
        reason = "the result is not UTF-8; deliver binary data with --format raw"
    except ValueError:
        reason = "the value is not valid Base64"
    raise DeliveryError(f"b64decode: {reason}")


def _from_json(text: Any) -> Any:
    try:
        return json.loads(_defined(text))
    except json.JSONDecodeError as error:
        where = f"line {error.lineno}, column {error.colno}"
        raise DeliveryError(f"from_json: the value is not valid JSON at its {where}") from None


def _from_yaml(text: Any) -> Any:
    import yaml  # noqa: PLC0415 - slow to import

    try:
        return yaml.safe_load(str(text))
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        where = f" at its line {mark.line + 1}, column {mark.column + 1}" if mark else ""
        raise DeliveryError(f"from_yaml: the value is not valid YAML{where}") from None


def _to_json(value: Any, indent: int | None = None) -> str:
    def plain(other: Any) -> Any:
        if isinstance(other, UnsafeText):
            return unguarded(other)
        if isinstance(other, date):
            return other.isoformat()
        return dict(other) if isinstance(other, Mapping) else list(other)

    return json.dumps(value, ensure_ascii=False, allow_nan=False, indent=indent, default=plain)
