"""``Client.ticks``: gives each scheduled time to at most one of many processes.

``schedule.py`` computes the times, and ``protocol.py`` claims those that are still available.
``progress.py`` adds the runs and their outcomes to the record. The iterators are in
:mod:`anchor.client.iterators` and :mod:`anchor.client.aio.iterators`.
"""
