"""Reads an INI file as its own program does.

There is no standard for these files: programs disagree about quotes, comments after a value, colons
and indented lines. The file's name or content usually shows the dialect. Otherwise the file is read
as far as the dialects agree, and the first line about which they do not is an error.
``_DIALECTS``, at the end, has the rules of each program.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.formats.documents import Tree
    from anchor.formats.text import Findings

# The comments give examples of what the patterns match.
_HEADING = re.compile(r"\[(?:([^\]]++)\]\s*+(?:[;#].*)?|(.+)\])")  # "[a] ; note", "[*.[ch]]"
_FIRST_LINE = r"\s*(\[[^\W\d][^]]*+\]\s*+([;#]|$)|!include)"  # "[server]", "!include a.cnf"
_INCLUDE = r"[!.%]include(dir)?\s+[^\s=:]"  # "!includedir /etc/mysql"
_FLAG = r"\s*+([^\s=:;#]++)\s*+([;#].*+\s*)?"  # "skip-networking # note"
_COLON_ENTRY = r"^[\w.-]++ *+:[^=\n]*+$"  # "port: 80"
_EQUALS_IN_VALUE = r"[^:]++:(\s[^=]*+(?<!\s)=|[^=/]*+/)"  # "options: a=b", "url:/find?a=b"
_ENTRY_OR_HEADING = r"[\w.: -]++=(?!=)|\[.*\]|[\w.-]++:\s"  # "a = b", "[a]", "a: b"
# As in "'quoted'", "on # note", "on; note", "64M# note"
_DISPUTED_VALUE = r"""\s*+(["']).*\1\s*+(;|$)|.*\s[;#]|[^;]*+;\s++[^=]++$|\s*+\d++\w?[;#]\s"""
# A bare flag, an array's element, or a comment after a semicolon
_NOT_ENV = r"""^[\w.-]++(\r?$|\[\]| *+=[^;"'\n]*+;[ \t]++[^=\n]++$)|^;.*;"""
# A comment after a semicolon, a colon as the separator, or an unquoted word
_NOT_TOML = r"^[ \t]*+(;|[\w .-]++(:|=[ \t]*+(?!true|false|inf\b|nan\b)[a-zA-Z/\r\n]))"
_TOML = r""""{3}|'{3}|^\[\[|= *[\[{]"""  # triple quotes, "[[a]]", "a = [1]"
_NOT_PHP = r"""[^"';]*+(?<=\w)('\w|;\w++=)"""  # "O'Brien", "host=a;port=1"
_QUOTED = r'"(?>(?:[^"\\]++|\\.)*)"'
# For PHP, \" at the end of a line closes the string, as in "C:\temp\".
_PHP_PART = re.compile(r""""(?>(?:[^"\\]++|\\(?="\n)|\\.)*)"|'[^']*+'|[^"';\n]++""", re.DOTALL)
_GIT_PART = re.compile(rf'{_QUOTED}|(?>(?:[^"\\;#\n]++|\\.)+)', re.DOTALL)
_MYSQL_GROUP = r"\[(client|mysql|maria|galera)"
_MYSQL_VALUE = re.compile(rf"""(?>(?:{_QUOTED}|'(?>(?:[^'\\]++|\\.)*)'|["'].*|[^#"']++)*)""")
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "s": " ", "\n": ""}


def detect_dialect(file_name: str, text: str) -> str:
    """Return the program that a file is for, or the empty string if the file does not show it."""
    for program, dialect in _DIALECTS.items():
        if re.search(rf"(?:^|[/._-])(?:{dialect.file_name})[^/]*$", file_name, re.IGNORECASE):
            return program
    if re.search(r"\.cnf\b|\bmy\.ini", file_name) and re.search(_MYSQL_GROUP, text):
        return "mysql"
    for program, dialect in _DIALECTS.items():
        if re.search(rf"^[ \t]*+(?:{dialect.typical_line})", text, re.MULTILINE):
            return program
    return ""


def looks_like_ini(file_name: str, text: str, *, has_ini_suffix: bool) -> bool:
    """Return whether the start of a file shows that it is neither TOML nor a ``.env`` file."""
    if has_ini_suffix:
        names = re.findall(r"^[\w.-]++(?= *=)", text, re.MULTILINE)
        is_env = len(set(names)) == len(names) and not re.search(_NOT_ENV, text, re.MULTILINE)
        return bool(names and not is_env) or bool(detect_dialect(file_name, text))
    first = re.search(r"^[ \t]*+[^\s#;].*", text, re.MULTILINE)
    if not (first and re.match(_FIRST_LINE, first[0])):
        return text.startswith(";") and bool(detect_dialect(file_name, text))
    is_toml = re.search(_TOML, text, re.MULTILINE)
    is_not_toml = re.search(_NOT_TOML, text, re.MULTILINE) and not is_toml
    return bool(is_not_toml or detect_dialect(file_name, "" if is_toml else text))


class IniReader:
    """Reads one file. [DEFAULT] is an ordinary section, and no variable is expanded."""

    def __init__(self, text: str, kind: str, file_name: str, findings: Findings) -> None:
        """``kind`` is the value of ``--format``, if any."""
        self._text = text.replace("\r\n", "\n") + "\n"
        program = kind.partition("-")[2] or detect_dialect(file_name, text)
        self._dialect: _Dialect = _DIALECTS.get(program, _UNKNOWN)
        self._is_known = bool(program)
        self._is_plain = kind == "ini"  # Without a dialect, this keeps quotes and comments.
        self._is_guessed = not (kind or detect_dialect(file_name, "") or "[PHP]" in text)
        self._findings = findings
        self._has_colons = bool(re.search(_COLON_ENTRY, text, re.MULTILINE))
        self._has_mysql_groups = bool(re.search(_MYSQL_GROUP, text))
        self._start = self._end = 0  # of the current line, and of the next one

    def read(self) -> Tree:
        """Return the names before the first heading, and the sections. Raises ValueError."""
        sections: dict[str, dict[str, Tree]] = {"": {}}
        section = sections[""]
        number, counted_to = 1, 0
        try:
            while raw := self._next_line():
                line = raw.strip()
                if not line or line[0] in "#;":
                    continue
                if line[0] == "[":
                    section = sections.setdefault(self._heading(line), {})
                elif re.match(_INCLUDE, line):
                    number += self._text.count("\n", counted_to, self._start)
                    counted_to = self._start
                    self._findings.warn(
                        f"line {number} includes other files; import them separately"
                    )
                else:
                    self._add(section, *self._entry(raw))
        except ValueError as error:
            number = self._text.count("\n", 0, self._start) + 1
            raise ValueError(f"line {number}: {error}") from None
        members = sections.pop("")
        for name in filter(sections.get, members):
            raise ValueError(f"{name!r} names both a value and a section; rename one")
        return members | {name: each for name, each in sections.items() if each}

    def _next_line(self) -> str:
        self._start, self._end = self._end, self._text.find("\n", self._end) + 1 or self._end
        return self._text[self._start : self._end]

    def _heading(self, line: str) -> str:
        if (match := _HEADING.fullmatch(line)) is None or line[:2] + line[-2:] == "[[]]":
            raise ValueError("text follows a heading, or its brackets do not match; write [NAME]")
        name: str = match[1] or match[2]
        if self._dialect.has_subsections and not self._is_plain:
            return re.sub(r'^(\S++)\s++"(.*)"$', r"\1/\2", name)
        return name if self._dialect.keeps_heading_spaces else name.strip() or name

    def _add(self, section: dict[str, Tree], name: str, value: str) -> None:
        if self._dialect.has_arrays and name.endswith("[]"):
            section.setdefault(name := name[:-2], [])
        earlier = section.get(name)
        if earlier is None or (self._dialect.resets_lists and not (value and earlier)):
            section[name] = value
        elif isinstance(earlier, list):
            earlier.append(value)
        else:
            section[name] = [earlier, value]

    def _entry(self, raw: str) -> tuple[str, str]:
        """Return the name and value that start in the current line."""
        name, delimiter, value = raw.partition(self._delimiter(raw.strip()))
        flag = re.fullmatch(_FLAG, raw)
        if flag and (self._dialect.flag_value is not None or not delimiter):
            return flag[1], self._dialect.flag_value or ""
        if not (delimiter and name.strip()):
            raise ValueError("expected NAME = value, a [section] or a comment")
        return name.strip(), self._dialect.read_value(self, value)

    def _delimiter(self, line: str) -> str:
        name, equals, _ = line.partition("=")
        if ":" not in name or not self._dialect.allows_colon:
            return "="
        if self._is_known or not equals or re.match(_EQUALS_IN_VALUE, line):
            return ":"
        is_one_name = re.fullmatch(r"[\w.:-]++\s++", name) is not None
        if is_one_name != self._has_colons:
            return "=" if is_one_name else ":"
        raise _question("the name may end at : or at =", python="ends it at :", samba="at =")

    def php_value(self, value: str) -> str:
        """Join quoted and bare parts, and drop the spaces between them."""
        if self._is_guessed and re.match(_NOT_PHP, value):
            cause = "this ; or ' may belong to the value"
            raise _question(cause, python="keeps it", php="starts a comment or a string")
        return "".join(map(_php_part, self._parts(value, _PHP_PART)))

    def git_value(self, value: str) -> str:
        """Join quoted and bare parts, and keep the spaces between them."""
        parts = self._parts(value, _GIT_PART) or [""]
        parts[0] = parts[0].lstrip()
        parts[-1] = parts[-1].rstrip(" \t")
        unquoted = (part[1:-1] if part.startswith('"') else part for part in parts)
        return "".join(_unescape(part, 'ntb"\\\n') for part in unquoted)

    def _parts(self, value: str, pattern: re.Pattern[str]) -> list[str]:
        """Split a value into its quoted and bare parts, which may span lines."""
        at, parts = self._end - len(value), []
        while match := pattern.match(self._text, at):
            parts.append(match[0])
            at = match.end()
        if self._text[at : at + 1] in {'"', "'"}:
            raise ValueError(f"the closing {self._text[at]} is missing")
        self._end = self._text.find("\n", at) + 1 or len(self._text)
        return parts

    def samba_value(self, value: str) -> str:
        """Join continued lines, and then collapse their spaces."""
        parts = self._continued_by_backslash(value, comments=())
        return " ".join("".join(parts).split()) if parts[1:] else parts[0]

    def systemd_value(self, value: str) -> str:
        """Join continued lines with a space, and skip the comments between them."""
        return " ".join(self._continued_by_backslash(value, comments=("#", ";"))).strip()

    def _continued_by_backslash(self, value: str, comments: tuple[str, ...]) -> list[str]:
        parts = [value.strip()]
        while (len(parts[-1]) - len(parts[-1].rstrip("\\"))) % 2 and (line := self._next_line()):
            if not line.lstrip().startswith(comments):
                parts[-1:] = parts[-1][:-1], line.rstrip()
        return parts

    def indented_value(self, value: str) -> str:
        """Read a value as ``configparser`` does."""
        first = self._text[self._start : self._end]
        indent = len(first) - len(first.lstrip())
        parts = [self._checked(value)]
        while raw := self._next_line():
            line = raw.strip()
            if line.startswith(("#", ";")):
                continue
            if line and len(raw) - len(raw.lstrip()) <= indent:
                self._end = self._start
                break
            if line and not (self._is_known or self._is_plain) and parts[-1].endswith("\\"):
                cause = "the backslash before this line may join the lines or belong to the value"
                raise _question(cause, python="keeps it", systemd="joins them")
            if line and not self._is_known and self._may_be_entry(line, parts):
                cause = "this indented line may continue its value or stand alone"
                raise _question(cause, python="continues the value", mysql="does not")
            parts.append(self._checked(raw) if self._is_known else line)
        return "\n".join(parts).rstrip()

    def _may_be_entry(self, line: str, parts: list[str]) -> bool:
        if re.match(_ENTRY_OR_HEADING, line):
            return True
        is_word_list = line.isalnum() and parts[0][:1].isalpha() and not self._has_mysql_groups
        is_trusted = is_word_list or (self._is_plain and "-" not in line)
        is_flag = re.fullmatch(r"[a-zA-Z][\w-]*+", line) and not is_trusted
        return bool(is_flag and parts[0] and not parts[0].endswith(","))

    def _checked(self, value: str) -> str:
        if self._dialect.strips_comments:
            return re.split(r"\s[;#]", value, maxsplit=1)[0].strip()
        if not (self._is_known or self._is_plain) and re.match(_DISPUTED_VALUE, value):
            cause = "programs disagree about quotes around a value, and about a comment after it"
            drops = "drops quotes and {} comments".format
            raise _question(cause, python="keeps them", php=drops(";"), mysql=drops("#"))
        return value.strip()


def _question(cause: str, **effects: str) -> ValueError:
    choices = ", ".join(f"--format ini-{each} ({effect})" for each, effect in effects.items())
    return ValueError(
        f"{cause}; name the file's program: {choices}, or see 'help reference-formats'"
    )


def _php_part(part: str) -> str:
    if part[0] == '"':
        return _unescape(part[1:-1], '"\\$')
    return part[1:-1] if part[0] == "'" else part.strip()


def _mysql_value(_reader: IniReader, text: str) -> str:
    value = match[0].strip() if (match := _MYSQL_VALUE.match(text)) else ""
    is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "'\""
    return _unescape(value[1:-1] if is_quoted else value, "ntrbs\"'\\")


def _unescape(text: str, known: str) -> str:
    pattern = rf"\\([{re.escape(known)}])"
    return re.sub(pattern, lambda match: _ESCAPES.get(match[1], match[1]), text)


class _Dialect(NamedTuple):
    """Two patterns that identify a program's files, and the rules by which it reads them."""

    file_name: str
    typical_line: str
    read_value: Callable[[IniReader, str], str]  # gets the rest of the line, and may read more
    flag_value: str | None = None  # of a name that stands alone, if the program has such flags
    allows_colon: bool = False  # name: value
    has_arrays: bool = False  # name[] = value
    has_subsections: bool = False  # [remote "origin"]
    keeps_heading_spaces: bool = False  # [ name ]
    resets_lists: bool = False  # An empty value drops the earlier values of its name.
    strips_comments: bool = False  # from each line of an ``indented_value``


_UNKNOWN = _Dialect("", "", IniReader.indented_value, allows_colon=True)
_DIALECTS = {
    "python": _Dialect(
        r"(setup\.cfg|(tox|pytest|mypy|alembic)\.ini|flake8|coveragerc)\b",
        r"\[(tox|testenv|flake8|pytest|tool:pytest|mypy|alembic|buildout|options\.\w+)\]",
        IniReader.indented_value, allows_colon=True, keeps_heading_spaces=True,
    ),
    "git": _Dialect(
        r"git(/?config|modules)\b", r'\[(remote|branch|submodule|includeIf) "',
        IniReader.git_value, flag_value="true", has_subsections=True,
    ),
    "mysql": _Dialect(
        r"(my|mysqld?|mariadb)\.cnf", r"\[(mysqld|mariadbd|mysqldump|client-server)[]_-]",
        _mysql_value, flag_value="",
    ),
    "php": _Dialect(
        r"php(-\w+)?\.ini|php-fpm\.conf",
        r"\[PHP\]|; ?<\?php|zend_extension|(opcache|xdebug)\.\w+ *=|date\.timezone"
        r"|pm\.max_children|upload_max_filesize|php_(admin_)?(value|flag)\[",
        IniReader.php_value, flag_value="", has_arrays=True,
    ),
    "samba": _Dialect(
        r"smb4?\.conf", r"(server string|guest ok|vfs objects) *=|idmap config |fruit:",
        IniReader.samba_value,
    ),
    "supervisor": _Dialect(
        r"supervisord?\.conf", r"\[(supervisord\]|program:)",
        IniReader.indented_value, allows_colon=True, strips_comments=True,
    ),
    "systemd": _Dialect(
        r"[^./]+\.(service|socket|timer|mount|target|slice|network|netdev)(\.in)?$",
        r"(Exec(Start|Stop)\w*|WantedBy|OnCalendar|ListenStream|EnvironmentFile|LimitNOFILE)=",
        IniReader.systemd_value, resets_lists=True,
    ),
}  # fmt: skip
INI_FORMATS = tuple(f"ini-{each}" for each in sorted(_DIALECTS))
