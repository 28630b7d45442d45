"""Jinja2 templates: what they can use, and how they fail."""

from __future__ import annotations

import socket

import pytest

from anchor.agent.delivery.source import Input
from anchor.agent.delivery.target import DeliveryError
from anchor.agent.delivery.templates.template import Template
from anchor.cli.terminal.errors import warn_of_skipped

VALUES = {b"items": b"1", b"keys": b"<no>", b"db/pool": b'{"values": [1e3]}', b"y": b"[secret"}
KEYS = Input(1, {b"app/": VALUES})


@pytest.fixture
def rendered(tmp_path):
    template = Template(tmp_path / "app.j2", warn_of_skipped)

    def render(source, keys=KEYS):
        template.path.write_bytes(source.encode())
        return template.render(keys).decode()

    return render


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("{{ keys.items }} {{ keys['keys'] }}\n\n", "1 <no>\n\n"),
        ("a\r\nb\r\n", "a\r\nb\r\n"),
        ("{% for k, v in keys.items() %}{{ k }} {% endfor %}", "db/pool items keys y "),
        ("{{ keys.values | default(5) }} {{ keys.get('z', 6) }} {{ 'z' in keys }}", "5 6 False"),
        ("{{ (keys['db/pool'] | from_json).values | to_yaml }}", "[1000.0]"),
        ("{{ keys.keys | to_json }} {{ 'no' | to_yaml }}", '"<no>" "no"'),
        ("{{ 'a: [1, 2026-01-01]' | from_yaml | to_json }}", '{"a": [1, "2026-01-01"]}'),
        ("{{ keys | to_json | from_json | length }} {{ keys.keys.upper().strip('<') }}", "4 NO>"),
        ("{{ ['False\\n', 'ON', 0, true] | map('bool') | list }}", "[False, True, False, True]"),
        ("{{ 'é?' | b64encode }} {{ 'w6\\nk/\\n' | b64decode }}", "w6k/ é?"),
    ],
)
def test_output(rendered, source, expected):
    assert rendered(source) == expected


@pytest.mark.costly
@pytest.mark.parametrize(
    ("source", "reason"),
    [
        ("{{ keys['db/host'] }}", "no key 'app/db/host'"),
        ("{{ keys['values'] }}", "no key 'app/values'"),
        ("{% if keys.z %}{% endif %}", "no key 'app/z'"),
        ("{{ [keys.z] }}", "no key 'app/z'"),
        ("{{ keys.z.upper() }}", "no key 'app/z'"),
        *(
            (f"{{{{ keys.z | {name} }}}}", "no key 'app/z'")
            for name in ("to_json", "tojson", "to_yaml", "from_json", "from_yaml", "int")
        ),
        ("{{ keys.y | from_json }}", "not valid JSON"),
        ("{{ keys.y | from_yaml }}", "not valid YAML"),
        ("{{ keys.y | int }}", "not a number"),
        ("{{ keys.y | float }}", "not a number"),
        ("{{ [].index(keys.y) }}", "ValueError"),
        ("{{ {'a': 1}[keys.y] }}", "a computed name"),
        ("{{ [1][keys.y] }}", "a computed name"),
        ("{{ {'a': 1}.port }}", "'port'"),
        *((f"{{{{ keys.z | {name} }}}}", "'app/z'") for name in ("bool", "b64encode", "b64decode")),
        ("{{ keys.y | bool }}", "one of true"),
        ("{{ keys.y | b64decode }}", "not valid Base64"),
        ("{{ '/w==' | b64decode }}", "--format raw"),
        ("{{ keys[keys.y] }} [secret", "a computed name"),
        ("{{ keys[keys.y[1:] ~ '/a'] }}", "a computed name"),
        ("{{ env[keys.y] }}", "a computed name"),
        ("{{ env }}", "keys.env"),
        ("{{ 'db-' ~ env }}", "keys.env"),
        ("{{ env | to_json }}", "keys.env"),
        ("{{ env.NOT_SET }}", "no environment variable NOT_SET"),
        ("{% include keys.y %}", "a computed name"),
        ("{% include [keys.y, keys.z] %}", "a computed name"),
        ("{{ 1 | attr(keys.y) }}", "a computed name"),
        ("{{ [1] | map(keys.y[1:]) | list }}", "a computed name"),
        ("{{ [1] | select(keys.y) | list }}", "TemplateRuntimeError"),
        ("{{ 'a' | center(**{keys.y: 1}) }}", "TypeError"),
        ("{{ ('{0.' ~ keys.y[1:] ~ '}').format(1) }}", "AttributeError"),
        ("{{ keys.y + 1 }}", "convert text with int"),
        ("{% if keys.y %}{{ 1 | nothing }}{% endif %}", "no filter nothing"),
        ("{{ db.host }}", "'db' is undefined; .*'db/host'"),
        ('{{getv "/db/host"}}', "Go template"),
        ('{{- range service "web" }}', "Go template"),
        ("{{ .Name }}", "Go template"),
        ("{{ 1 | nothing }}", "No filter named"),
        ("{% if %}", "Expected an expression"),
        ("{% include 'other' %}", "no template other"),
    ],
)
def test_an_error_names_the_line_and_no_value(rendered, source, reason):
    with pytest.raises(DeliveryError, match=f"app.j2, line 2: .*{reason}") as caught:
        rendered(f"first\n{source}\n")
    assert "secret" not in str(caught.value)


def test_a_warning_names_no_value(tmp_path):
    warnings = []
    (tmp_path / "t").write_text("{{ services[keys.y] }}")
    Template(tmp_path / "t", warn_of_skipped, warn=warnings.append).render(KEYS)
    assert ["secret" in each for each in warnings] == [False]


def test_a_template_gets_the_name_and_environment_of_its_host(rendered, monkeypatch):
    monkeypatch.setenv("ZONE", "a")
    source = "{{ hostname }} {{ env.ZONE }} {{ env.NOT_SET | default('b') }}"
    assert rendered(source) == f"{socket.gethostname()} a b"
    assert rendered("{{ env['ZONE'] }} {{ env.get('ZONE') }} {{ 'ZONE' in env }}") == "a a True"
    assert rendered("{{ env | default('prod') }}") == "prod"


def test_numbers_are_converted_and_may_have_a_default(rendered):
    source = "{{ '0' | int }} {{ 'ff' | int(base=16) }} {{ keys.y | int(7) }} {{ '.5' | float }}"
    assert rendered(source) == "0 255 7 0.5"


def test_a_binary_value_fails_only_where_it_is_used(rendered):
    keys = Input(1, {b"app/": {b"a": b"1", b"b": b"\xff", b"\xff": b""}})
    assert rendered("{{ keys.a }}", keys) == "1"
    with pytest.raises(DeliveryError, match="line 1: the key 'app/b'"):
        rendered("{{ keys.b }}", keys)


def test_changed_files_are_read_again(rendered, tmp_path):
    for text in "ab":
        (tmp_path / "part").write_text(text + "{{ keys.keys() | length }}")
        assert rendered(text + "{% include 'part' %}") == f"{text}{text}4"
    (tmp_path / "part").write_text("\n\n{{ keys.z }}")
    with pytest.raises(DeliveryError, match="part, line 3: "):
        rendered("{% include 'part' %}")
    with pytest.raises(DeliveryError, match="cannot read the template"):
        Template(tmp_path / "missing", warn_of_skipped).render(KEYS)


def test_an_output_that_varies_changes_only_with_the_keys_or_the_files(rendered, tmp_path):
    source = "{{ lipsum(1) }}{% include 'part' ignore missing %}"
    other_keys = Input(2, {b"app/": {b"v": b"1"}})
    outputs = [rendered(source), rendered(source, other_keys), rendered(source + " ")]
    assert rendered(source, Input(3, KEYS.prefixes)) == outputs[0]
    for text in "one", "two":
        (tmp_path / "part").write_text(text)
        outputs.append(rendered(source))
        assert outputs[-1].endswith(text)
    assert len(set(outputs)) == 5
