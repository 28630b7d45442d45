"""Tests on a cluster as users have it after some months, instead of a new and empty one.

``cluster.py`` describes and builds that cluster. The fixture ``past`` gives each test a running
copy, and ``shell`` a user's shell beside it. ``tests/support/docs/document.py`` takes the commands
from the README and the manual, and fails a page's test if it neither ran nor omitted one of them.
Run pytest with ``-s`` to read every command with its output.

The cluster is built once for each worker. If ``TEST_PAST_DIRECTORY`` names a directory, runs with
one worker keep it there and reuse it. Delete that directory after a few hours, because the
cluster's history and sessions expire.
"""
