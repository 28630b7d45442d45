"""``/status`` (``status.py``), ``/metrics`` (``metrics.py``) and ``/readyz`` (``health.py``).

These reports read a ``NodeView``. ``stats.py`` owns the measurements, and ``load_report.py`` has
the report for ``/top``.
"""
