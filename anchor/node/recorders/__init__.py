"""Measurements that the request path records. :mod:`anchor.node.monitoring` reports them.

====================  ==============================================================================
``timing.py``         the latencies of commits, applies and fsyncs, as histograms
``load_meter.py``     samples requests, for ``GET /top``
``slow_requests.py``  the slow requests, for ``GET /slow``
====================  ==============================================================================
"""
