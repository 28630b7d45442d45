"""Finds slow client requests, and splits their time into stages.

Theory of operation
===================

A fast request pays for a few clock readings. Its time is split only if it turns out to be slow.

1. The protocol adapter notes when a request arrives, and compares the duration with the threshold
   when it ends. A request with a greenlet has a trace (:mod:`anchor.system.request_trace`), which
   adds up its waits in queues, for the store and for its client.
2. A request that waits for the store (``PendingRequest``) notes when it was submitted, sent to the
   leader and decided.
3. The node keeps one timeline (``timeline.py``) of what its oldest unapplied entry waits for.
   Entries are applied in order, so every request that has been sent waits for the same thing.
4. The recorder (``recorder.py``) combines these into a ``SlowRequest``.
5. The node keeps the newest records and logs some of them (``log.py``).
"""
