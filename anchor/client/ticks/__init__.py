"""``Client.ticks``: gives each scheduled time to at most one of many processes.

``cron.py`` and ``schedule.py`` compute the times. ``record.py`` decides which of them can still be
claimed, and ``protocol.py`` claims them. The iterators are in ``blocking.py`` and
:mod:`anchor.client.aio.ticks`.
"""
