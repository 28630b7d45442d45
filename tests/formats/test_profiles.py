"""YAML and properties files with several documents, as Spring reads them."""

import pytest

from anchor.formats.text import ImportFormatError
from tests.support.cli.import_samples import keys_of

ON = "spring.config.activate.on-profile"
PROPERTIES = f"port=8080\nhost=a\n#---\n{ON}=dev\nport=81\n#---\n{ON}=prod\nport=80\n"
YAML = PROPERTIES.replace("#", "").replace("=", ": ")
FILES = [
    ("a.properties", PROPERTIES),
    ("a.properties", PROPERTIES.replace("#---", "!--- ").replace("\n", "\r\n")),
    ("-", PROPERTIES),
    ("a.yml", YAML),
    ("a.yml", YAML + "---\n"),
]


@pytest.mark.parametrize(("name", "text"), FILES)
def test_the_question_lists_the_documents_with_their_profiles(name, text):
    listed = r"1 \(line 1, no profile\), 2 \(line 4, profile dev\), 3 \(line 7, profile prod\)"
    with pytest.raises(ImportFormatError, match=f"3 documents: {listed}.*--documents"):
        keys_of(name, text)
    with pytest.raises(ImportFormatError, match=f"no document '4'.*{listed}"):
        keys_of(name, text, documents="1,4")


@pytest.mark.parametrize(("name", "text"), FILES)
def test_later_documents_override_earlier_ones(name, text):
    assert keys_of(name, text, documents="1") == {"port": "8080", "host": "a"}
    assert keys_of(name, text, documents="2, 1") == {"port": "81", "host": "a", ON: "dev"}
    assert keys_of(name, text, documents="all") == {"port": "80", "host": "a", ON: "prod"}


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.yml", "a: 1\n---\nspring:\n  config:\n    activate.on-profile: [prod]"),
        ("a.yml", "a: 1\n---\nspring: {profiles: prod}"),
        ("a.properties", "a=1\n#---\n# Production\nspring.profiles=prod"),
    ],
)
def test_a_profile_is_found_in_each_spelling(name, text):
    with pytest.raises(ImportFormatError, match="profile prod"):
        keys_of(name, text)


def test_mappings_are_merged_and_lists_are_replaced():
    text = "db: {host: a, port: 1, l: [1, 2]}\n---\ndb.port: 2\ndb: {l: [3]}"
    expected = {"db/host": "a", "db/port": "2", "db/l": "[3]"}
    assert keys_of("a.yml", text, documents="all", flatten=True) == expected
    text = "l[0]=a\nl[1]=b\n#---\nl[0]=c"
    assert keys_of("a.properties", text, documents="all") == {"l[0]": "c"}


def test_a_line_of_dashes_without_a_profile_asks_nothing():
    assert keys_of("a.properties", "#---\na=1\n#---\nb=2\\\n#---\n") == {"a": "1", "b": "2#---"}


def test_a_decorated_heading_does_not_start_a_document():
    text = f"a=1\n#---\n# More\n#---\nb=2\n#---\n{ON}=prod\na=3"
    assert keys_of("a.properties", text, documents="1") == {"a": "1", "b": "2"}


def test_other_formats_have_no_documents():
    with pytest.raises(ImportFormatError, match="--documents applies to YAML"):
        keys_of("a.json", '{"a": 1}', documents="1")
