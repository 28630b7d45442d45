"""The queries of the history: ``/history``, ``/diff``, ``/revision`` and the parameter ``at``."""
