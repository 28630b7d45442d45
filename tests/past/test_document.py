"""No document escapes the tests on the cluster with a past."""

import re
from pathlib import Path

from tests.past.document import DOCUMENTS, commands_in


def test_every_document_with_client_commands_has_a_test():
    sources = "".join(path.read_text() for path in Path(__file__).parent.glob("test_*_pages.py"))
    tested = set(re.findall(r"^def test_(\w+)\(.*\bpage\b", sources, re.MULTILINE))
    with_clients = {
        name
        for name, path in DOCUMENTS.items()
        if any(each.is_client for each in commands_in(path.read_text()))
    }
    # That page only sets up new clusters, as tests/kubernetes and tests/etcd/control_plane do.
    assert with_clients - tested == {"kubernetes"}
