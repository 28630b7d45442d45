"""Reads an INI file as its own program does.

There is no standard for these files: programs disagree about quotes, comments after a value, colons
and indented lines. The file's name or content usually shows the dialect. Otherwise the file is read
as far as the dialects agree, and the first line about which they do not is an error.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.conventions.text import printable

if TYPE_CHECKING:
    from anchor.formats.documents import Tree
    from anchor.formats.text import Findings

# For each dialect, a pattern for the file's name, and one for the start of a line that is typical.
_SIGNS = {
    "python": (
        r"(setup\.cfg|(tox|pytest|mypy|alembic)\.ini|flake8|coveragerc)\b",
        r"\[(tox|testenv|flake8|pytest|tool:pytest|mypy|alembic|buildout|options\.\w+)\]",
    ),
    "git": (r"git(/?config|modules)\b", r'\[(remote|branch|submodule|includeIf) "'),
    "mysql": (r"(my|mysqld?|mariadb)\.cnf", r"\[(mysqld|mariadbd|mysqldump|client-server)[]_-]"),
    "php": (
        r"php(-\w+)?\.ini|php-fpm\.conf",
        (
            r"\[PHP\]|; ?<\?php|zend_extension|(opcache|xdebug)\.\w+ *=|date\.timezone"
            r"|pm\.max_children|upload_max_filesize|php_(admin_)?(value|flag)\["
        ),
    ),
    "samba": (
        r"smb4?\.conf",
        r"(server string|guest ok|vfs objects) *=|idmap config |fruit:",
    ),
    "supervisor": (r"supervisord?\.conf", r"\[(supervisord\]|program:)"),
    "systemd": (
        r"[^./]+\.(service|socket|timer|mount|target|slice|network|netdev)(\.in)?$",
        r"(Exec(Start|Stop)\w*|WantedBy|OnCalendar|ListenStream|EnvironmentFile|LimitNOFILE)=",
    ),
}
INI_FORMATS = tuple(f"ini-{each}" for each in sorted(_SIGNS))

_HEADING = re.compile(r"\[(?:([^\]]++)\]\s*+(?:[;#].*)?|(.+)\])")
_NOT_ENV = r"""^[\w.-]++(\r?$|\[\]| *+=[^;"'\n]*+;[ \t]++[^=\n]++$)|^;.*;"""
_NOT_TOML = r"^[ \t]*+(;|[\w .-]++(:|=[ \t]*+(?!true|false|inf\b|nan\b)[a-zA-Z/\r\n]))"
_NOT_PHP = r"""[^"';]*+(?<=\w)('\w|;\w++=)"""  # as in O'Brien or host=a;port=1
_QUOTED = r'"(?>(?:[^"\\]|\\.)*)"'
# For PHP, \" at the end of a line closes the string, as in "C:\temp\".
_PHP_PART = re.compile(r""""(?>(?:[^"\\]|\\(?="\n)|\\.)*)"|'[^']*+'|[^"';\n]++""", re.DOTALL)
_GIT_PART = re.compile(rf'{_QUOTED}|(?>(?:[^"\\;#\n]|\\.)+)', re.DOTALL)
_MYSQL_GROUP = r"\[(client|mysql|maria|galera)"
_MYSQL_VALUE = re.compile(rf"""(?>(?:{_QUOTED}|'(?>(?:[^'\\]|\\.)*)'|["'].*|[^#"']++)*)""")
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "s": " ", "\n": ""}


def detect_dialect(file_name: str, text: str) -> str:
    """Return the program that a file is for, or the empty string if the file does not show it."""
    for dialect, (name, _) in _SIGNS.items():
        if re.search(rf"(?:^|[/._-])(?:{name})[^/]*$", file_name, re.IGNORECASE):
            return dialect
    if re.search(r"\.cnf\b|\bmy\.ini", file_name) and re.search(_MYSQL_GROUP, text):
        return "mysql"
    for dialect, (_, line) in _SIGNS.items():
        if re.search(rf"^[ \t]*+(?:{line})", text, re.MULTILINE):
            return dialect
    return ""


def looks_like_ini(file_name: str, text: str, *, has_ini_suffix: bool) -> bool:
    """Return whether the start of a file shows that it is neither TOML nor a ``.env`` file."""
    if has_ini_suffix:
        names = re.findall(r"^[\w.-]++(?= *=)", text, re.MULTILINE)
        is_env = len(set(names)) == len(names) and not re.search(_NOT_ENV, text, re.MULTILINE)
        return bool(names and not is_env) or bool(detect_dialect(file_name, text))
    first = re.search(r"^[ \t]*+[^\s#;].*", text, re.MULTILINE)
    if not (first and re.match(r"\s*(\[[^\W\d][^]]*+\]\s*+([;#]|$)|!include)", first[0])):
        return text.startswith(";") and bool(detect_dialect(file_name, text))
    is_toml = re.search(r'''"""|'{3}|^\[\[|= *[\[{]''', text, re.MULTILINE)
    is_not_toml = re.search(_NOT_TOML, text, re.MULTILINE) and not is_toml
    return bool(is_not_toml or detect_dialect(file_name, "" if is_toml else text))


class IniReader:
    """Reads one file. [DEFAULT] is an ordinary section, and no variable is expanded."""

    def __init__(self, text: str, kind: str, file_name: str, findings: Findings) -> None:
        """``kind`` is the value of ``--format``, if any."""
        self._text = text.replace("\r\n", "\n") + "\n"
        self._dialect = kind.partition("-")[2] or detect_dialect(file_name, text)
        self._is_plain = kind == "ini"  # Without a dialect, this keeps quotes and comments.
        self._is_guessed = not (kind or detect_dialect(file_name, "") or "[PHP]" in text)
        self._findings = findings
        self._has_colons = bool(re.search(r"^[\w.-]++ *+:[^=\n]*+$", text, re.MULTILINE))
        self._has_mysql_groups = bool(re.search(_MYSQL_GROUP, text))
        self._start = self._end = 0  # of the current line, and of the next one

    def read(self) -> Tree:
        """Return the names before the first heading, and the sections. Raises ValueError."""
        sections: dict[str, dict[str, Tree]] = {"": {}}
        section = sections[""]
        try:
            while raw := self._next_line():
                line = raw.strip()
                if not line or line[0] in "#;":
                    continue
                if line[0] == "[":
                    section = sections.setdefault(self._heading(line), {})
                elif re.match(r"[!.%]include(dir)?\s+[^\s=:]", line):
                    self._findings.warn(f"{printable(line, 100)} was skipped; import it separately")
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
        if self._dialect == "git" and not self._is_plain:
            return re.sub(r'^(\S++)\s++"(.*)"$', r"\1/\2", name)
        return name if self._dialect == "python" else name.strip() or name

    def _add(self, section: dict[str, Tree], name: str, value: str) -> None:
        if self._dialect == "php" and name.endswith("[]"):
            section.setdefault(name := name[:-2], [])
        earlier = section.get(name)
        if earlier is None or (self._dialect == "systemd" and not (value and earlier)):
            section[name] = value  # In a unit, an empty value resets the list.
        elif isinstance(earlier, list):
            earlier.append(value)
        else:
            section[name] = [earlier, value]

    def _entry(self, raw: str) -> tuple[str, str]:
        """Return the name and value that start in the current line."""
        name, delimiter, value = raw.partition(self._delimiter(raw.strip()))
        flag = re.fullmatch(r"\s*+([^\s=:;#]++)\s*+([;#].*+\s*)?", raw)
        if flag and (self._dialect in {"git", "mysql", "php"} or not delimiter):
            return flag[1], "true" if self._dialect == "git" else ""
        if not (delimiter and name.strip()):
            found = printable(raw.strip(), 60)
            raise ValueError(f"expected NAME = value, a [section] or a comment, but found {found}")
        if self._dialect == "php" and self._is_guessed and re.match(_NOT_PHP, value):
            cause = "this ; or ' may belong to the value"
            raise _question(cause, python="keeps it", php="starts a comment or a string")
        if self._dialect in {"php", "git"}:
            value = self._concatenated(self._end - len(value))
        elif self._dialect in {"samba", "systemd"}:
            value = self._continued_by_backslash(value.strip())
        elif self._dialect == "mysql":
            value = _mysql_value(value)
        else:
            value = self._continued_by_indent(value, len(raw) - len(raw.lstrip()))
        return name.strip(), value

    def _delimiter(self, line: str) -> str:
        name, equals, _ = line.partition("=")
        if ":" not in name or self._dialect not in {"", "python", "supervisor"}:
            return "="
        if self._dialect or not equals or re.match(r"[^:]++:(\s[^=]*+(?<!\s)=|[^=/]*+/)", line):
            return ":"
        is_one_name = re.fullmatch(r"[\w.:-]++\s++", name) is not None
        if is_one_name != self._has_colons:
            return "=" if is_one_name else ":"
        raise _question("the name may end at : or at =", python="ends it at :", samba="at =")

    def _concatenated(self, at: int) -> str:
        """Read a value of PHP or Git, which has quoted and bare parts, and may span lines."""
        is_git = self._dialect == "git"
        parts: list[str] = []
        while match := (_GIT_PART if is_git else _PHP_PART).match(self._text, at):
            parts.append(match[0])
            at = match.end()
        if self._text[at : at + 1] in {'"', "'"}:
            raise ValueError(f"the closing {self._text[at]} is missing")
        self._end = self._text.find("\n", at) + 1 or len(self._text)
        for index, part in enumerate(parts):
            if part[0] == '"':
                parts[index] = _unescape(part[1:-1], 'ntb"\\\n' if is_git else '"\\$')
            elif is_git:
                bare = part.lstrip() if index == 0 else part
                parts[index] = _unescape(
                    bare.rstrip(" \t") if index == len(parts) - 1 else bare, 'ntb"\\\n'
                )
            else:
                parts[index] = part[1:-1] if part[0] == "'" else part.strip()
        return "".join(parts)

    def _continued_by_backslash(self, value: str) -> str:
        is_samba = self._dialect == "samba"
        parts = [value]
        while (len(parts[-1]) - len(parts[-1].rstrip("\\"))) % 2 and (line := self._next_line()):
            if is_samba or not line.lstrip().startswith(("#", ";")):
                parts[-1:] = parts[-1][:-1], line.rstrip()
        if not is_samba:
            return " ".join(parts).strip()
        return " ".join("".join(parts).split()) if parts[1:] else value

    def _continued_by_indent(self, value: str, indent: int) -> str:
        """Read a value as ``configparser`` does."""
        parts = [self._checked(value)]
        while raw := self._next_line():
            line = raw.strip()
            if line.startswith(("#", ";")):
                continue
            if line and len(raw) - len(raw.lstrip()) <= indent:
                self._end = self._start
                break
            if line and not (self._dialect or self._is_plain) and parts[-1].endswith("\\"):
                cause = "the backslash before this line may join the lines or belong to the value"
                raise _question(cause, python="keeps it", systemd="joins them")
            if line and not self._dialect and self._may_be_entry(line, parts):
                cause = "this indented line may continue its value or stand alone"
                raise _question(cause, python="continues the value", mysql="does not")
            parts.append(self._checked(raw) if self._dialect else line)
        return "\n".join(parts).rstrip()

    def _may_be_entry(self, line: str, parts: list[str]) -> bool:
        if re.match(r"[\w.: -]++=(?!=)|\[.*\]|[\w.-]++:\s", line):
            return True
        is_word_list = line.isalnum() and parts[0][:1].isalpha() and not self._has_mysql_groups
        is_trusted = is_word_list or (self._is_plain and "-" not in line)
        is_flag = re.fullmatch(r"[a-zA-Z][\w-]*+", line) and not is_trusted
        return bool(is_flag and parts[0] and not parts[0].endswith(","))

    def _checked(self, value: str) -> str:
        if self._dialect == "supervisor":
            return re.split(r"\s[;#]", value, maxsplit=1)[0].strip()
        is_disputed = r"""\s*+(["']).*\1\s*+(;|$)|.*\s[;#]|[^;]*+;\s++[^=]++$|\s*+\d++\w?[;#]\s"""
        if not (self._dialect or self._is_plain) and re.match(is_disputed, value):
            cause = "programs disagree about quotes around a value, and about a comment after it"
            drops = "drops quotes and {} comments".format
            raise _question(cause, python="keeps them", php=drops(";"), mysql=drops("#"))
        return value.strip()


def _question(cause: str, **effects: str) -> ValueError:
    choices = ", ".join(f"--format ini-{each} ({effect})" for each, effect in effects.items())
    return ValueError(f"{cause}; name the file's program: {choices}, or see 'help importing'")


def _mysql_value(text: str) -> str:
    value = match[0].strip() if (match := _MYSQL_VALUE.match(text)) else ""
    is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "'\""
    return _unescape(value[1:-1] if is_quoted else value, "ntrbs\"'\\")


def _unescape(text: str, known: str) -> str:
    pattern = rf"\\([{re.escape(known)}])"
    return re.sub(pattern, lambda match: _ESCAPES.get(match[1], match[1]), text)
