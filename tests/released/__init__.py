"""Compatibility tests: this version against the released versions.

They run each release itself, from its commit, next to the current code, and check the promises of
``.github/CONTRIBUTING.md``. Right and safe defaults come before the first of these.

- **Programs** that follow the user docs of the last release keep working. They are broken only
  where users gain, with the step in the release notes. ``test_responses.py`` compares the results
  over HTTP, of the subcommands and of ``anchor.client``, and runs the release's CLI and client
  against a current cluster. ``test_history.py`` does the same for history, transactions, watches,
  users and the etcd API.
- **Rolling upgrades** are from the last release only. ``test_upgrade.py`` upgrades and downgrades a
  cluster under load, and ``test_hosts.py`` runs the subcommands of both versions side by side. In
  ``test_too_old.py``, a node that is upgraded within an older cluster refuses to serve.
- **Data** that any release has stored opens whole in every later one: the release writes, all nodes
  stop, and this version reads. ``test_data.py``, ``test_full_stop.py`` and ``test_archive.py`` open
  directories, backups and archives. In ``test_newer_data.py``, a release rejects data of a newer
  protocol and leaves it intact.

Maintenance:

- If a comparison of programs fails, users' programs would fail too. Fix the product, unless users
  gain from the change. In that case, record it with the reason in ``corrections.py``, and put the
  user's step into the release notes. If a test of data fails, always fix the product.
- After each release, add its version and commit to ``tests/support/released/versions.py``, and
  empty the lists of ``corrections.py``. ``conftest.py`` explains which releases CI runs.
- If a release stores a new kind of data, add a sample of it to ``features.py``.
- ``contents.py`` runs with the packages of every version, and ``interface.py`` and ``program.py``
  with those of the last release too. When an internal name changes, make them accept both names.

The old sources are extracted with ``git archive`` into ``.cache/`` and use the dependencies of the
current environment. Without Git history (a source archive or a shallow clone) the tests are
skipped; with ``CI=true`` they fail.
"""
