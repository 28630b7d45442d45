"""``client.config``: a read-only mapping of the keys below some prefixes that keeps itself current.

Readers see immutable snapshots (``snapshot.py``) through a ``ConfigView``. The newest one is in a
``Mirror`` (``mirror.py``), on which the three coroutines of ``follower.py`` work concurrently:

- the follower loads the keys and applies the changes from a watch;
- the prober confirms with linearizable reads that the mirror is current;
- the third runs the application's callbacks, so that they cannot delay the other two.

``guard.py`` chooses the first snapshot, if need be from a source in ``fallback.py``. Its
coroutine also merges (``layers.py``), decrypts, validates and parses (``parsing.py``) each
later one before readers see it. ``report.py`` records the results for ``rollout``.

``blocking.py`` runs them in threads, and ``aio.py`` in tasks. This package is internal.
"""
