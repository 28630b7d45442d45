"""What was promised with a released version holds in this one.

Programs that use a released version's flags, verbs, routes and ``anchor.client``, and data that it
stored, work in every later version. The tests here run the released version itself, from its
commit, beside the present one:

- ``test_data.py``: its data directories and backups open whole, all that is in them compared.
- ``test_upgrade.py``: a cluster goes over to this version one node at a time, and back, under load.
- ``test_answers.py``: one scenario for both versions, over HTTP, by the verbs and by a program that
  uses all of ``anchor.client``; and the old verbs and the old client at a cluster of this version.
- ``test_history.py``: the same for history, transactions, watches, users and the etcd API.
- ``test_newer_data.py``: a release refuses data of a newer protocol as newer, and leaves it intact.

What to do when
===============

- *A test fails*: a program out there would fail too. Mend it. If the released version was wrong and
  is corrected on purpose, say so with the reason in ``corrections.py``, the only place for that.
- *A release has new data or a new protocol*: add its commit to the table in ``versions.py``.
- *Something inside anchor gets another name*: ``contents.py``, ``interface.py``, ``program.py`` and
  ``commands.py`` are run by both versions, each with its own code. Have them ask for either name.

The sources come from the history of the repository (``git archive``) and are kept in ``.cache/``;
the packages of the present environment serve all versions. Where there is no history, as in a
source archive or a shallow clone, the tests are skipped, and say so; with ``CI=true`` they fail.
"""
