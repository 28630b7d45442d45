"""``instances`` and ``services`` in templates."""

from __future__ import annotations

import json

import pytest

from anchor.agent.delivery.source import Input
from anchor.agent.delivery.target import DeliveryError, NoKeysError
from anchor.agent.delivery.templates.template import Template
from anchor.cli.terminal.errors import warn_of_skipped
from tests.support.work import executed_lines

ALL = "{% for each in instances %}{{ each.service }}={{ each.address }} {% endfor %}"
WEB = "{{ services.web | map(attribute='address') | join(' ') }}"
FIELDS = {"service": "web", "id": "1", "host": "a", "port": 80}


def at(host, **fields):
    return json.dumps({"host": host, "port": 80} | fields).encode()


@pytest.fixture
def rendered(tmp_path):
    template = Template(tmp_path / "app.j2", warn_of_skipped)

    def render(source, prefixes, **options):
        template.path.write_text(source)
        return template.render(Input(1, prefixes, **options)).decode()

    return render


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        (ALL, "items=d:80 web=a:80 web=[::1]:80 web-admin=c:80 "),
        (WEB, "a:80 [::1]:80"),
        ("{{ services.none }} {{ 'none' in services }} {{ 'web' in services }}", "[] False True"),
        ("{{ services.items[0].host }} {{ services.items() | length }}", "d 3"),
        ("{{ services | join(' ') }}", "items web web-admin"),
        ("{{ (instances[1:] + services['web-admin']) | length }}", "4"),
        ("{% include 'part.j2' %}", "4"),
        ("{% set instances = services.web %}{% include 'part.j2' %}", "2"),
        ("{{ services.web | map(attribute='meta.zone', default='-') | join }}", "z-"),
        (
            "{{ services.web[0] | to_json }}",
            json.dumps(FIELDS | {"address": "a:80", "meta": {"zone": "z"}}),
        ),
    ],
)
def test_a_template_gets_parsed_instances(rendered, tmp_path, source, expected):
    (tmp_path / "part.j2").write_text("{{ instances | length }}")
    first = at("a", meta={"zone": "z"}, since="2026-01-01T00:00:00Z")
    keys = {b"web/2": at("::1"), b"web/1": first, b"web-admin/1": at("c"), b"items/1": at("d")}
    assert rendered(source, {b"services/": keys}) == expected


def test_each_key_of_several_prefixes_appears_once(rendered):
    prefixes = {b"x/web/": {b"1": at("a")}, b"y/web/": {b"1": at("b")}, b"y/": {b"web/1": at("b")}}
    assert rendered(ALL, prefixes) == "web=a:80 web=b:80 "


def test_the_instances_of_a_deeper_root_stay_out(rendered):
    assert rendered(WEB, {b"services/": {b"web/1": at("a"), b"test/web/1": at("b")}}) == "a:80"


def test_configuration_is_not_taken_for_malformed_instances(rendered, capsys):
    prefixes = {b"app/": {b"pool": b"5"}, b"services/web/": {b"1": at("a")}}
    assert rendered("{{ keys.pool }} " + WEB, prefixes) == "5 a:80"
    assert not capsys.readouterr().err


def test_no_value_adds_a_line(rendered, capsys):
    keys = {b"1": at("a"), b"2\nx": at("b"), b"3": at("b\n"), b"4": at("b", meta={"k": "\u2028"})}
    source = "{% for each in instances %}{{ each.values() | join }}{{ each.meta.k | default }}\n"
    assert len(rendered(source + "{% endfor %}", {b"s/web/": keys}).splitlines()) == 1
    assert len(capsys.readouterr().err.splitlines()) == 3


@pytest.mark.costly
@pytest.mark.parametrize(
    ("expression", "meta"),
    [
        ("each.meta.w", {}),
        ("each.meta['w'] | int", {}),
        ("each.meta.w | int", {"w": "secret"}),
        ("each.meta.w | from_json", {"w": "secret"}),
        ("each.meta.w | from_yaml", {"w": "[secret"}),
        ("each.meta.w | default(1)", {"w": "1; server secret:80"}),
        ("each.meta.values() | first", {"w": "} secret {"}),
        ("each.meta.w", {"w": "secret\\"}),
        *(
            (f"each.meta.w{rest} | int", {"w": "secret"})
            for rest in (" | trim", ".strip()", ".split(',')[0]", ".split() | first", "[:5]")
        ),
        *(
            (f"each.meta.w{rest}", {"w": "1; secret"})
            for rest in (
                *(" | lower", " | title", " | urlencode", " | list | join", " | int", " | indent"),
                *(" ~ ''", " + ''", ".strip()", ".split(',')[0]", "[:5]", " | replace('1', '2')"),
            )
        ),
        ("'%s' % each.meta.w", {"w": "1; secret"}),
        ("'{}'.format(each.meta.w)", {"w": "1; secret"}),
        ("'x' | replace('x', each.meta.w)", {"w": "1; secret"}),
        ("each.meta.values() | join", {"w": "1; secret"}),
        ("each.meta.w | from_json", {"w": '"1\\n secret"'}),
        ("each.meta.w | from_yaml", {"w": '"1\\x3b secret"'}),
        ("each.meta.w.strip() | from_json", {"w": '"1\\n secret"'}),
    ],
)
def test_unusable_metadata_leaves_out_only_its_instance(rendered, capsys, expression, meta):
    keys = {b"1": at("a", meta=meta), b"2": at("b", meta={"w": "2"}), b"3": at("c", meta=meta)}
    for name in ("instances", "services.web", "instances"):
        source = (
            f"{{% for each in {name} %}}{{{{ each.host }}}}={{{{ {expression} }}}}{{% endfor %}}"
        )
        assert rendered(source, {b"s/web/": keys}) == "b=2"
    first, _ = capsys.readouterr().err.splitlines()
    assert "skipped the key 's/web/1': the metadata w: " in first
    assert "secret" not in first


@pytest.mark.parametrize("parse", ["from_json", "from_yaml", "trim | from_json"])
@pytest.mark.parametrize(
    "bad", [{"w": ["1\n secret"]}, {"w": ["1; secret"]}, {"w": {"secret;": 1}}, {}], ids=str
)
def test_parsed_metadata_is_guarded_like_any_other(rendered, capsys, parse, bad):
    values = {b"1": bad, b"2": {"w": ["2"]}}
    keys = {key: at("a", meta={"j": json.dumps(each)}) for key, each in values.items()}
    source = (
        f"{{% for each in instances %}}{{{{ (each.meta.j | {parse}).w | join }}}}{{% endfor %}}"
    )
    assert rendered(source, {b"s/web/": keys}) == "2"
    warning = capsys.readouterr().err
    assert "skipped the key 's/web/1': the metadata j: " in warning
    assert "secret" not in warning


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("w.split(';') | join(' ')", "a b"),
        ("w | replace(';', ',')", "a,b"),
        ("'server X;' | replace('X', w[0])", "server a;"),
        ("w | upper | to_json", '"A;B"'),
        ("{'w': [w]} | to_yaml | trim", '{w: ["a;b"]}'),
        ("[w == 'a;b', w in ['x'], 'b' in w, w.startswith('a'), w | length]",
         "[True, False, True, True, 3]"),
        ("['c', w, 'a'] | sort | to_json", '["a", "a;b", "c"]'),
        ("(y | from_yaml)[1][1][0]", "x"),
    ],
)  # fmt: skip
def test_unsafe_metadata_can_be_compared_and_made_safe(rendered, expression, expected):
    source = "{% set w, y = instances[0].meta.w, instances[0].meta.y %}{{ " + expression + " }}"
    keys = {b"1": at("a", meta={"w": "a;b", "y": "&a [x, *a]"})}
    assert rendered(source, {b"s/web/": keys}) == expected


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("w.replace(',', '; allow ')", "a; allow b"),
        ("w | replace(',', '\\n')", "a\nb"),
        ("'%s=%s' % w.partition(',')[::2]", "a=b"),
    ],
)
def test_template_can_add_its_own_syntax_to_safe_metadata_only(rendered, expression, expected):
    source = "{% for each in instances %}{% set w = each.meta.w %}{{ " + expression + " }}"
    keys = {b"1": at("a", meta={"w": "a,b"}), b"2": at("b", meta={"w": "c,d; secret"})}
    assert rendered(source + "{% endfor %}", {b"s/web/": keys}) == expected


def test_any_metadata_can_be_quoted_parsed_or_ignored(rendered):
    source = (
        "{% set m = instances[0].meta %}{{ m.w | to_json }} {{ (m.j | from_json).a }} {{ m.key }}"
    )
    meta = {"w": "1;", "j": '{"a": 2}', "key": "k", "unused": ";"}
    assert rendered(source, {b"s/web/": {b"1": at("a", meta=meta)}}) == '"1;" 2 k'


def test_metadata_that_no_instance_has_is_an_error_of_the_template(rendered):
    keys = {b"web/1": at("a", meta={"zone": "z"}), b"db/1": at("b")}
    with pytest.raises(DeliveryError, match="line 1: the metadata zon: it is missing"):
        rendered("{{ services.db }}{{ services.web[0].meta.zon }}", {b"s/": keys})
    source = "{% for all in services.values() %}{{ all[0].meta.zone }}{% endfor %}"
    assert rendered(source, {b"s/": keys}) == "z"
    source = "{% for each in services.db %}{{ each.meta.zone }}{% endfor %}" + WEB
    assert rendered(source, {b"s/": keys}) == "a:80"


@pytest.mark.parametrize(
    ("source", "bad"),
    [
        ("{% for each in instances %}{{ each.meta.w }}{% endfor %}", {}),
        ("{{ services.s0 | sort(attribute='meta.w') | length }}", {}),
        ("{% for each in services.s0 + services.none %}{{ each.meta.w }}{% endfor %}", {}),
        ("{{ services.s1[0].host }}{{ services.s0 | map(attribute='meta.w') | join }}", {"w": ";"}),
        ("{% for each in services.s0 + services.s1 %}{{ each.meta.w | int }}{% endfor %}",
         {"w": "high"}),
    ],
)  # fmt: skip
def test_skipping_many_instances_takes_linear_work(rendered, source, bad):
    def work(count):
        keys = {
            b"s%d/%d" % (n % 2, n): at("a", meta=bad if n % 3 else {"w": "1"}) for n in range(count)
        }
        return executed_lines(rendered, source, {b"s/": keys})

    assert work(360) < 5 * work(90)


def test_among_many_faulty_instances_those_stay_whose_metadata_is_not_needed(rendered):
    source = (
        "{% for each in services.web %}{{ each.host }}"
        "{% if each.port == 443 %}{{ each.meta.sni }}{% endif %}{% endfor %}"
        "{{ services.db[1].host }}{{ services.db[0].meta.zone }}"
    )
    kinds = at("a", port=443), at("b"), at("c", port=443, meta={"sni": "!"})
    keys = {b"web/%02d" % n: kinds[n % 3] for n in range(60)}
    keys |= {b"db/1": at("d", meta={"zone": "z"}), b"db/2": at("e")}
    assert rendered(source, {b"s/": keys}) == "bc!" * 20 + "ez"


def test_many_faulty_instances_remove_none_of_another_service(rendered):
    source = (
        "{% for each in services.db %}{{ each.host }}"
        "{% if loop.first %}{{ each.meta.zone }}{% endif %}{% endfor %}"
        "{{ services.web | map(attribute='meta.zone') | join }}"
    )
    keys = {b"web/%02d" % n: at("a") for n in range(30)}
    keys |= {b"db/1": at("d", meta={"zone": "z"}), b"db/2": at("e")}
    assert rendered(source, {b"s/": keys}) == "dze"


def test_a_member_that_no_instance_has_is_an_error_of_the_template(rendered):
    keys = {b"web/1": at("a", meta={"j": '{"weight": 1}'}), b"db/1": at("b")}
    source = "{% for each in services.web %}{{ (each.meta.j | from_json).wieght }}{% endfor %}"
    with pytest.raises(DeliveryError, match="line 1: the metadata j: its member wieght is missing"):
        rendered(source, {b"s/": keys})


def test_a_malformed_value_is_reported_once_until_it_is_corrected(rendered, capsys):
    def warnings(value, **options):
        assert rendered(WEB, {b"s/web/": {b"1": at("a"), b"2": value}}, **options).startswith(
            "a:80"
        )
        return capsys.readouterr().err

    first = warnings(b"secret")
    assert first.startswith("anchor: warning: skipped the key 's/web/2': the value is not")
    assert "secret" not in first
    assert warnings(b"secret") == warnings(b"secret 2") == ""
    assert warnings(at("b"), is_past=True) == warnings(at(""), is_past=True) == ""
    assert warnings(b"secret") == warnings(at("b")) == ""
    assert warnings(b"secret") == first


def test_many_malformed_values_take_few_lines(rendered, capsys):
    prefixes = {b"s/web/": {b"%d" % n: b"" for n in range(3000)} | {b"good": at("a")}}
    assert rendered(ALL, prefixes) == rendered(ALL, prefixes) == "web=a:80 "
    lines = capsys.readouterr().err.splitlines()
    assert len(lines) == 21
    assert "2980 more" in lines[-1]


@pytest.mark.parametrize("source", [ALL, WEB])
def test_only_malformed_values_count_as_no_keys(rendered, tmp_path, source):
    prefixes = {b"s/web/": {b"1": b"bad"}}
    with pytest.raises(NoKeysError, match="--allow-empty"):
        rendered(source, prefixes)
    assert (
        Template(tmp_path / "app.j2", warn_of_skipped, allows_empty=True).render(Input(1, prefixes))
        == b""
    )
    assert rendered("{{ keys.pool }}" + source, prefixes | {b"app/": {b"pool": b"5"}}) == "5"


@pytest.mark.parametrize(
    ("prefixes", "count"),
    [
        ({b"services/web/": {b"1": at("a")}, b"app/": {b"db/host": b"x"}}, 1),
        ({b"services/web/": {}}, 1),
        ({b"services/web-": {b"a/1": at("a")}}, 1),
        ({b"/skydns/internal/web/": {b"1": at("a")}}, 1),
        ({b"services/web/": {}, b"services/api/": {}}, 0),
        ({b"services/": {}}, 0),
        ({b"services/staging/": {b"web/1": at("a")}}, 0),
        ({b"/skydns/internal/": {}}, 0),
    ],
)
def test_a_service_that_no_prefix_covers_is_empty_with_one_warning(prefixes, count, tmp_path):
    warnings = []
    template = Template(tmp_path / "app.j2", warn_of_skipped, warn=warnings.append)
    template.path.write_text("{{ services.api }} {{ 'db' in services }}")
    assert [template.render(Input(1, prefixes)) for _ in range(2)] == [b"[] False"] * 2
    assert ["services/api/" in each for each in warnings] == [True] * count
