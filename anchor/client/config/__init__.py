"""``client.config``: a read-only mapping of the keys below a prefix that keeps itself current.

Readers see immutable snapshots (``snapshot.py``) through ``view.py``. The newest one is in a
``Mirror``, on which three coroutines work concurrently:

- the follower loads the keys and applies the changes from a watch (``follower.py``);
- the prober, beside it, confirms with linearizable reads that the mirror is current;
- ``callbacks.py`` runs the application's callbacks, so that they cannot delay the other two.

``blocking.py`` runs them in threads, and ``aio.py`` in tasks. This package is internal.
"""
