"""Compatibility tests: this version against the released versions.

Programs that use a release's flags, subcommands, routes and ``anchor.client``, and data that the
release stored, must work in every later version. These tests run the release itself, from its
commit, next to the current code:

- ``test_data.py``: the release's data directories and backups open with identical contents.
- ``test_upgrade.py``: a rolling upgrade and downgrade under load loses no write.
- ``test_responses.py``: both versions give the same results over HTTP, through the subcommands and
  through ``anchor.client``. The old CLI and client also work with a current cluster.
- ``test_history.py``: the same for history, transactions, watches, users and the etcd API.
- ``test_instance_states.py``: each version reads and obeys the instance states of the other.
- ``test_newer_data.py``: a release rejects data of a newer protocol and leaves it intact.

Maintenance:

- If a test fails, existing programs would fail too, so fix the product. If the release was wrong
  and the change is deliberate, record it with the reason in ``corrections.py``.
- After each release, add its version and commit to ``versions.py``. ``conftest.py`` explains
  which releases CI runs.
- ``contents.py``, ``interface.py`` and ``program.py`` run with the packages of every version. When
  an internal name changes, make them accept both names.

The old sources are extracted with ``git archive`` into ``.cache/`` and use the dependencies of the
current environment. Without Git history (a source archive or a shallow clone) the tests are
skipped; with ``CI=true`` they fail.
"""
