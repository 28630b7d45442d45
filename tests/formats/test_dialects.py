"""INI and ``.env`` files give what their own programs read, or an error that names an option."""

import configparser
import io
import json
import re

import pytest

from anchor.cli.importer.readers import FORMATS, read_source
from anchor.formats.text import ImportFormatError
from tests.support.cli.import_samples import keys_of

PHP = r"""[PHP]
;;;;;;;;;;;;;
; About php ;
memory_limit = 64M; small
error_reporting = E_ALL & ~E_NOTICE
path = ".;c:\php" ; quoted
url_rewriter.tags = 'a=href'
motd = "say \"hi\",
twice"
temp = "C:\temp\"
extension=gd
  extension=intl
hosts[] = a
color = #fff
"""
MYSQL = r"""[mysqld]
port=1
  skip-name-resolve
quick # a flag
password = "a#b" # a comment
init = SET a=1; SET b=2#c
dir = C:\data\\a\sb
!includedir /etc/mysql/conf.d/
[mysqld]
ignore = a
ignore = b
"""
SAMBA = """[global]
   workgroup = HOME
fruit:model = Mac
   idmap config * : backend = tdb
   comment = a ; b # c
   server string = "a b"
   hosts allow = a \\
      b
"""
SYSTEMD = """[Service]
ExecStart=/bin/old
ExecStart=
ExecStart=/bin/a "b" ; c\\
# skipped
d
Environment="A=1"
  Environment=B=2
"""
GIT = r"""[core]
	bare
[remote "origin"]
	url = git@host:a.git ; a comment
[alias]
	l = log "--format=%h;\t%s" a\
b # c
"""
TOX = """[testenv]
deps =
    a>=1 ; python_version < "3.12"

    # skipped
    b
setenv = A = 1
    B = 2
url: http://host/?a=b
quoted = "x"
"""
FILES = {
    "php": ("php.ini-production", PHP, {
        "PHP/memory_limit": "64M", "PHP/error_reporting": "E_ALL & ~E_NOTICE",
        "PHP/path": ".;c:\\php", "PHP/url_rewriter.tags": "a=href", "PHP/motd": 'say "hi",\ntwice',
        "PHP/temp": "C:\\temp\\",
        "PHP/extension": '["gd", "intl"]', "PHP/hosts": '["a"]', "PHP/color": "#fff",
    }),
    "mysql": ("my.cnf", MYSQL, {
        "mysqld/port": "1", "mysqld/skip-name-resolve": "", "mysqld/quick": "",
        "mysqld/password": "a#b", "mysqld/init": "SET a=1; SET b=2",
        "mysqld/dir": "C:\\data\\a b", "mysqld/ignore": '["a", "b"]',
    }),
    "samba": ("smb.conf", SAMBA, {
        "global/workgroup": "HOME", "global/fruit:model": "Mac", "global/comment": "a ; b # c",
        "global/idmap config * : backend": "tdb", "global/server string": '"a b"',
        "global/hosts allow": "a b",
    }),
    "systemd": ("app.service", SYSTEMD, {
        "Service/ExecStart": '/bin/a "b" ; c d',
        "Service/Environment": json.dumps(['"A=1"', "B=2"]),
    }),
    "git": (".git/config", GIT, {
        "core/bare": "true", "remote/origin/url": "git@host:a.git",
        "alias/l": "log --format=%h;\t%s ab",
    }),
    "supervisor": ("supervisord.conf", '[program:a]\ncommand=a;b "c" ; d\nenv=A=1,\n  B=2 # e', {
        "program:a/command": 'a;b "c"', "program:a/env": "A=1,\nB=2",
    }),
}  # fmt: skip


@pytest.mark.parametrize("ending", ["\n", "\r\n"])
@pytest.mark.parametrize("dialect", FILES)
def test_a_dialect_is_detected_by_name_or_content_or_named(dialect, ending):
    name, text, expected = FILES[dialect]
    text = text.replace("\n", ending)
    assert keys_of(name, text, flatten=True) == expected
    assert keys_of("-", text, flatten=True) == expected
    assert keys_of("tox.ini", text, flatten=True, kind=f"ini-{dialect}") == expected


@pytest.mark.parametrize("name", ["tox.ini", "setup.cfg", "-"])
def test_files_of_python_are_read_as_configparser_reads_them(name):
    parser = configparser.ConfigParser(interpolation=None)
    parser.read_string(TOX)
    expected = {f"testenv/{name}": value for name, value in parser["testenv"].items()}
    assert keys_of(name, TOX, flatten=True) == expected


def test_an_include_is_reported():
    source = read_source(io.BytesIO(b"\n!includedir /etc/a/\n\n!include b\n"), 64, "my.cnf")
    assert not list(source.chunks)
    assert source.findings.warnings == [
        f"line {number} includes other files; import them separately" for number in (2, 4)
    ]


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("fruit:model = Mac", {"fruit:model": "Mac"}),
        ("url: http://h/?a=b", {"url": "http://h/?a=b"}),
        ("url:http://h/?a=b", {"url": "http://h/?a=b"}),
        ("workgroup = b\nc: d", {"workgroup": "b", "c": "d"}),
        ("a:1\nb:c=d", {"a": "1", "b": "c=d"}),
        ("flag\nb=1\nb=2\nb=3", {"flag": "", "b": '["1", "2", "3"]'}),
        ("b =\n  one\n  two>=1", {"b": "\none\ntwo>=1"}),
        ("b = some long\n  text here", {"b": "some long\ntext here"}),
        ("  b = c;d\n  e = F=1; G=2", {"b": "c;d", "e": "F=1; G=2"}),
    ],
)
def test_a_file_of_an_unknown_program_is_read_if_its_meaning_is_clear(lines, expected):
    keys = keys_of("app.ini", f"[a]\n{lines}", flatten=True)
    assert keys == {f"a/{name}": value for name, value in expected.items()}


@pytest.mark.parametrize(
    ("name", "text"),
    [
        *(("a.ini", f"[a]\n{each}") for each in ("b = 64M; small", "b = 'c'", "b:c=d")),
        ("a.ini", "port=1\n  skip-name-resolve"),
        ("a.ini", "a=1\n  b=2"),
        ("a.ini", "a=1 \\\n  2"),
        (".env", 'A=1\nB="${A}"'),
    ],
)
def test_each_option_that_a_question_names_settles_it(name, text):
    with pytest.raises(ImportFormatError, match="line 2") as raised:
        keys_of(name, text, flatten=True)
    kinds = re.findall(r"--format ([\w-]+)", str(raised.value))
    assert set(kinds) <= set(FORMATS)
    assert len({str(keys_of(name, text, flatten=True, kind=each)) for each in kinds}) > 1


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("database.yml.example", "a:\n  b: 1", {"a/b": "1"}),
        ("app.yaml.dist", "a: 'x'", {"a": "x"}),
        ("app.toml.sample", "[a]\nb = 'x'", {"a/b": "x"}),
        ("app.properties.template", "a: 'x'", {"a": "'x'"}),
        ("app.json.example", '{"a": {"b": 1}}', {"a/b": "1"}),
        ("app.yaml.csv", "key,value\na,1", {"a": "1"}),
        (".env.local", "a='x'\nb=\"\n[c]\nd=e\n\"", {"a": "x", "b": "\n[c]\nd=e\n"}),
        ("client.cnf", "[client]\nb='x'", {"client/b": "x"}),
        (".editorconfig", "root = true\n[*]\nb = 1", {"root": "true", "*/b": "1"}),
        ("pool.conf", "; a; b\npm.max_children = 5; c", {"pm.max_children": "5"}),
        ("app.conf", "[a]\nb = some text", {"a/b": "some text"}),
    ],
)
def test_a_format_is_detected_behind_another_suffix(name, text, expected):
    assert keys_of(name, text, flatten=True) == expected


def test_repeated_names_without_a_section_are_not_read_as_variables():
    with pytest.raises(ImportFormatError, match="'extension' is a list; pass --flatten"):
        keys_of("modules.ini", "extension=gd\nextension=intl\n")


@pytest.mark.parametrize(
    ("written", "expanded", "literal"),
    [
        ('"${A} $A"', "shop shop", "${A} $A"),
        ("${B:-x}${E:-y}${E-z} # c", "xy", "${B:-x}${E:-y}${E-z}"),
        ("'$A'", "$A", "$A"),
        (r'"\$A\n\"5$\""', '$A\n"5$"', r'\$A\n"5$"'),
        (r"C:\new", r"C:\new", r"C:\new"),
        ('{"a":"$A"}', '{"a":"shop"}', '{"a":"$A"}'),
    ],
)
def test_a_variable_is_expanded_or_kept(written, expanded, literal):
    text = f"A=shop\nE=\nV={written}\n"
    assert keys_of(".env", text, kind="env-expand")["V"] == expanded
    assert keys_of(".env", text, kind="env-literal")["V"] == literal


@pytest.mark.costly
@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("A=$PATH", "line 1 .* no earlier line sets the name .* at character 1 of the value"),
        ("A=$(date)", "only a shell"),
        ("A=${B%c}", "only a shell"),
        pytest.param(
            "A0=x\n" + "".join(f"A{at + 1}=$A{at}$A{at}\n" for at in range(40)),
            "expands to more than 64 MiB",
            id="doubling",
        ),
    ],
)
def test_expansion_uses_only_the_file(text, reason):
    with pytest.raises(ImportFormatError, match=reason):
        keys_of(".env", text, kind="env-expand")


@pytest.mark.parametrize("line", ["dsn = mysql:host=a;dbname=b", "a = O'Brien\nb = it's"])
def test_one_setting_of_php_does_not_silently_change_other_values(line):
    with pytest.raises(ImportFormatError, match=r"line 3: .*--format ini-python"):
        keys_of("app.ini", f"[app]\ndate.timezone = UTC\n{line}\n", flatten=True)


@pytest.mark.parametrize(
    ("name", "lines", "expected"),
    [
        ("app.ini", "hosts = one\n  two\n  web3", {"hosts": "one\ntwo\nweb3"}),
        ("app.ini", "server role = primary\nhost: a", {"server role": "primary", "host": "a"}),
        ("pgbouncer.ini", "port = 1\n%include /etc/more.ini", {"port": "1"}),
        ("php-fpm.conf", 'env[PATH] = "/bin" ; short', {"env[PATH]": "/bin"}),
    ],
)
def test_an_ordinary_file_needs_no_option(name, lines, expected):
    found = keys_of(name, f"[s]\n{lines}\n", flatten=True)
    assert found == {f"s/{key}": value for key, value in expected.items()}


def test_a_heading_may_start_with_a_character_class():
    text = "[[Mm]akefile]\nindent_style = tab\n"
    assert keys_of(".editorconfig", text, flatten=True) == {"[Mm]akefile/indent_style": "tab"}


@pytest.mark.parametrize("value", ["1# a comment", "64M; default=128M"])
def test_a_comment_directly_after_a_number_is_a_question(value):
    with pytest.raises(ImportFormatError, match="--format ini-php"):
        keys_of("app.ini", f"[a]\nsize={value}\n", flatten=True)


def test_an_indented_word_in_a_group_of_mysql_may_be_a_flag():
    with pytest.raises(ImportFormatError, match="--format ini-mysql"):
        keys_of("db.ini", "[client]\nuser=root\n  compress\n", flatten=True)


@pytest.mark.parametrize("value", ["pa$$word", '${B:-"x y"}', r'"${B:-a\nb}"', "${B:-`id`}"])
def test_an_expansion_that_programs_disagree_about_is_refused(value):
    with pytest.raises(ImportFormatError, match=r"line 2 .*--format env-literal"):
        keys_of(".env", f"word=1\nA={value}\n", kind="env-expand")
