"""``Client.ticks``: gives each scheduled time to at most one of many processes.

``schedule.py`` computes the times, and ``protocol.py`` claims those that are still available. The
iterators are in :mod:`anchor.client.iterators` and :mod:`anchor.client.aio.iterators`.
"""
