"""The ``export`` subcommand, which writes keys as JSON lines or as a file for other programs."""

from __future__ import annotations

import errno
import json
import os
import re
import shlex
import stat
import sys
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.agent.delivery.files import render, write_files
from anchor.agent.delivery.target import DeliveryError
from anchor.cli.archive import open_source
from anchor.cli.commands.configure.options import (
    FORMAT_OPTION,
    KEEP_CASE_SWITCH,
    TYPED_SWITCH,
    check_keep_case,
    check_prefixes,
)
from anchor.cli.options.options import (
    IDENTITY_OPTION,
    NO_DECRYPT_SWITCH,
    OWN,
    Option,
    switch,
)
from anchor.cli.parse.sources import Sources
from anchor.cli.parse.subcommands import CommandLine, Subcommand
from anchor.cli.remote.history import ARCHIVE_OPTIONS, AT_OPTION, REVISION_OPTION, history_errors
from anchor.cli.remote.secret_lines import with_values
from anchor.cli.remote.secrets import ciphertext_error, decrypted, output_decrypter
from anchor.cli.terminal.errors import describe_file_error, fail, print_error
from anchor.cli.terminal.output import ERROR, OK, ask, may_ask
from anchor.cli.terminal.progress import Progress
from anchor.cli.terminal.streams import (
    STDIO,
    is_standard_output,
    looks_like_prefix,
    open_output,
)
from anchor.client import DecryptionError
from anchor.conventions.points import Point
from anchor.conventions.text import counted, is_encrypted, printable
from anchor.formats.json_exports import read_export
from anchor.formats.text import ImportFormatError
from anchor.formats.writers import typed_hint
from anchor.system.file_status import exists, is_dir, is_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client

PREFIX_OPTION = Option(
    "prefix", "PREFIX", str, OWN, "export only the keys with this prefix (default: all keys)",
)  # fmt: skip
_ALLOW_EMPTY_SWITCH = switch("allow-empty", "replace the content of FILE even if there are no keys")
_BLOCK_BYTES = 1 << 20
_EXPORTED_LINE = re.compile(rb'\{"key": ?"([^"\\]|\\.)*", ?"(value|key_encoding)":')
_OTHER_SUFFIX = re.compile(r"\.(csv|tsv|env|ini|cfg|conf|properties|toml|ya?ml|xml|xlsx?)$|\.env\.")


def run(client: Client, plan: RunSubcommand) -> int:
    """Run ``export``, and report file errors."""
    try:
        export(client, plan)
    except BrokenPipeError:
        raise
    except OSError as error:
        return fail("export", describe_file_error(error), ERROR)
    except (DeliveryError, ImportFormatError) as error:
        return fail("export", str(error), ERROR)
    return OK


def export(client: Client, plan: RunSubcommand) -> None:
    """Export to a file or to standard output. Raises ClientError, DeliveryError or OSError."""
    name = plan.operands[0] if plan.operands else STDIO
    os.umask(0o077)  # an export is as sensitive as a data directory
    kind = plan.options.get("format")
    if kind != "dir":
        _check_target(name, plan.options.get("prefix"))
    count = _export_format(client, plan, name) if kind else _export_lines(client, plan, name)
    if kind == "dir" or (not is_standard_output(name) and is_file(Path(name))):
        print(f"{printable(name)}: {counted(count, 'key')}", flush=True)


@contextmanager
def _exported_chunks(
    client: Client,
    plan: RunSubcommand,
    name: str,
    on_secret: Callable[[bytes], None] = lambda _: None,
) -> Iterator[Iterator[bytes]]:
    """Yield the JSON lines. ``on_secret`` gets the key of each value that is to be decrypted."""
    prefix, revision = os.fsencode(plan.options.get("prefix", "")), plan.options.get("revision")
    point = Point(revision=revision) if revision else plan.options.get("at")
    # JSON lines are for copies, which a forgotten variable must not turn into plain text.
    decrypts = plan.should_decrypt and plan.options.keys() & {"identity", "format"}
    with open_source(client, plan) as source, Progress("exporting") as progress:
        chunks = progress.counting(source.export(prefix, point))
        yield _decrypted_chunks(plan, chunks, name, on_secret) if decrypts else chunks


def _decrypted_chunks(
    plan: RunSubcommand, chunks: Iterator[bytes], name: str, on_secret: Callable[[bytes], None]
) -> Iterator[bytes]:
    """Decrypt the values. The identity for an archive need not be a recipient of its secrets."""
    decrypt = output_decrypter(plan) if is_standard_output(name) else partial(decrypted, plan)
    kept = 0

    def convert(key: bytes, value: bytes) -> bytes:
        nonlocal kept
        if is_encrypted(value):
            on_secret(key)
        try:
            return decrypt(key, value)
        except DecryptionError:
            if "archive" not in plan.options:
                raise
            kept += 1
            return value

    yield from with_values(chunks, convert, _BLOCK_BYTES)
    if kept and "format" not in plan.options:  # With a format, they are an error.
        values = counted(kept, "value stays", "values stay")
        print_error(f"warning: {values} encrypted, because the identity is not a recipient")


def _export_lines(client: Client, plan: RunSubcommand, name: str) -> int:
    """Stream JSON lines, and return their number."""
    _check_kind_of_file(name)
    count, detector = 0, PrefixDetector(name, plan.options.get("prefix"))
    with open_output(name) as output, _exported_chunks(client, plan, name) as chunks:
        for chunk in chunks:
            detector.inspect(chunk)
            output.write(chunk)
            output.flush()
            count += chunk.count(b"\n")
        if not count:
            _check_emptying(plan, name, b"")
    return count


def _export_format(client: Client, plan: RunSubcommand, name: str) -> int:
    """Render all keys, and only then write. Return their number."""
    prefix = os.fsencode(plan.options.get("prefix", ""))
    decrypted_keys: list[bytes] = []
    with _exported_chunks(client, plan, name, decrypted_keys.append) as chunks:
        keys = read_export(prefix, chunks)
    secrets = [name for name, value in keys.keys.items() if is_encrypted(value)]
    if secrets and NO_DECRYPT_SWITCH.flag not in plan.switches:
        raise ciphertext_error(plan, prefix + secrets[0])
    content = render(
        plan.options["format"],
        keys,
        typed="--typed" in plan.switches,
        keep_case="--keep-case" in plan.switches,
    )
    if isinstance(content, dict):
        for key in decrypted_keys:
            _require_private(Path(f"{name}/{os.fsdecode(key.removeprefix(prefix))}"))
        write_files(Path(name), content)
    else:
        if not keys.keys:
            _check_emptying(plan, name, content)
        with open_output(name) as output:
            output.write(content)
    if "--typed" not in plan.switches and (hint := typed_hint(plan.options["format"], keys)):
        print_error(f"warning: {hint}")
    return len(keys.keys)


def _require_private(path: Path) -> None:
    """Raise DeliveryError if a secret's file is world-readable, because it would keep that mode."""
    if is_file(path) and path.stat().st_mode & stat.S_IROTH:
        raise DeliveryError(
            f"every user could read a decrypted secret in {printable(str(path), 300)}, so nothing "
            "is written; remove that access with chmod o-r"
        )


def _check_target(name: str, prefix: str | None) -> None:
    """Raise OSError if the name is a directory, or is in a directory that cannot hold it."""
    if is_standard_output(name):
        return
    path = Path(os.path.realpath(name))
    if is_dir(path):
        code, reason = errno.EISDIR, "this is a directory; name a file in it"
    elif not is_dir(path.parent):
        code, reason = errno.ENOENT, f"there is no directory {path.parent}"
    elif not exists(Path(name)) and not os.access(path.parent, os.W_OK):
        code, reason = errno.EACCES, f"cannot create a file in {path.parent}"
    else:
        return
    raise OSError(code, reason if prefix is not None else f"{reason}; {_prefix_hint(name)}", name)


def _check_kind_of_file(name: str) -> None:
    """Raise OSError before JSON lines replace another kind of file, unless the user confirms it."""
    if is_standard_output(name):
        return
    path, start = Path(name), _start_of(name)
    is_export = start is None or _EXPORTED_LINE.match(start)
    if _OTHER_SUFFIX.search(path.name.lower()):
        reason = (
            f"export writes JSON lines, although the file is named {path.name}; "
            "--format chooses another format"
        )
        if is_file(path) and not is_export:
            raise OSError(errno.EEXIST, f"the file exists, and is unchanged: {reason}", name)
        print_error(f"warning: {reason}")
    elif start and not is_export:
        question = f"{printable(name)} exists and is not an export. Replace it?"
        if not (may_ask() and ask(question)):
            reason = "the file is not an export, and is unchanged; remove it, or name another"
            raise OSError(errno.EEXIST, reason, name)


def _check_emptying(plan: RunSubcommand, name: str, content: bytes) -> None:
    """Raise OSError if ``content``, which has no keys, would replace any other content."""
    if _ALLOW_EMPTY_SWITCH.flag not in plan.switches and _start_of(name) not in {b"", content}:
        prefix = plan.options.get("prefix")
        where = f" with the prefix '{printable(prefix, 80)}'" if prefix else ""
        reason = f"there are no keys{where}, so the file is unchanged; --allow-empty replaces it"
        raise OSError(errno.EEXIST, reason, name)


def _start_of(name: str) -> bytes | None:
    """Return the first bytes of the file to be replaced, or None if it is unreadable."""
    if is_standard_output(name) or not is_file(Path(name)):
        return b""
    if not os.access(name, os.R_OK):  # such as the export of a run with sudo
        return None
    with Path(name).open("rb") as file:
        return file.read(1 << 16)


class PrefixDetector:
    """Notices if an export of all keys goes to a new file that is named like some of the keys.

    A script may have used such a name for years, so it gets only a warning. On a terminal the
    export is canceled.
    """

    def __init__(self, name: str, prefix: str | None) -> None:
        self._name = name
        self._start = b'{"key":' + os.fsencode(json.dumps(name, ensure_ascii=False)[:-1])
        self._pattern = re.compile(re.escape(self._start) + b'["/:]')
        self._tail = b""
        self._is_active = prefix is None and not is_standard_output(name) and not exists(Path(name))

    def inspect(self, chunk: bytes) -> None:
        """Inspect the next part of the export. Raises OSError to cancel it."""
        if not self._is_active:
            return
        text = self._tail + chunk
        self._tail = text[-len(self._start) :]
        if match := self._pattern.search(text):
            self._is_active = False
            hint = _prefix_hint(self._name + match[0][-1:].decode().strip('"'))
            reason = f"this names the output file, although keys start with it; {hint}"
            if sys.stderr.isatty():
                reason += "; to export all keys to this file, add --prefix ''"
                raise OSError(errno.EINVAL, reason, self._name)
            print_error(f"warning: exporting all keys to {self._name}: {reason}")


def _prefix_hint(name: str) -> str:
    """Return the ``export`` command that the user probably meant."""
    prefix = shlex.quote(printable(name.rstrip("*"), 80))
    return f"to export the keys with this prefix, use: export --prefix {prefix} [FILE]"


def _check_export(line: CommandLine) -> Iterator[str]:
    given = Sources(line.flags.options)
    kind, prefix = given.get("format"), given.get("prefix")
    if kind:
        yield from check_prefixes("--prefix", prefix or "")
    if "--typed" in line.flags.switches and not kind:
        yield "--typed: requires --format, such as --format yaml"
    yield from check_keep_case(line, kind)
    if kind == "dir" and (not line.operands or line.operands[0] in {STDIO, ""}):
        yield "--format dir: cannot write to standard output; name a directory"
    for name in filter(looks_like_prefix, line.operands[: kind != "dir"]):
        advice = "name the output file" if prefix is not None else _prefix_hint(name)
        yield f"export: '{printable(name, 80)}' is not a file name; {advice}"
    yield from history_errors(line)


SUBCOMMANDS = {
    "export": Subcommand(
        run, (0, 1),
        "Exports a consistent snapshot while the cluster keeps serving, in the format that import "
        "reads. Without FILE, or with '-', writes to standard output. FILE appears only when it "
        "is complete. A new FILE is private, and an existing one keeps the access of its owner and "
        "group. Expiring keys are omitted. With --format, it writes a file for other "
        "programs instead of JSON lines: json, yaml and toml nest names at /, env turns db/host "
        "into DB_HOST, docker-env does so without quotes, for docker --env-file, "
        "and dir writes one file for each key into the directory FILE, and deletes none. "
        "Values stay text, and nothing is written if the format cannot hold a key, or if a value "
        "would stay encrypted without --no-decrypt. To read such "
        "a file back, give import --prefix, and --flatten (json, yaml, toml) or "
        "--format env-expand. --identity also opens an encrypted --archive.",
        examples=(
            "anchor.pyz export --prefix app/ app.jsonl",
            "anchor.pyz export --prefix app/ --format yaml",
        ),
        page="keys",
        options=(
            PREFIX_OPTION, FORMAT_OPTION, AT_OPTION, REVISION_OPTION,
            *(each for each in ARCHIVE_OPTIONS if each.name != "identity"), IDENTITY_OPTION,
        ),
        switches=(TYPED_SWITCH, KEEP_CASE_SWITCH, NO_DECRYPT_SWITCH, _ALLOW_EMPTY_SWITCH),
        check=_check_export, is_read=True, offline_option="archive",
    ),
}  # fmt: skip
