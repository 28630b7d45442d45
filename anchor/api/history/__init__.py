"""The queries of the history: ``/history``, ``/diff`` and ``/revision``."""
