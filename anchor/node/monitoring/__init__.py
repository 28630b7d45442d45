"""A node's status, metrics and health checks.

=====================  =============================================================================
``status.py``          ``GET /status``
``metrics.py``         ``GET /metrics``: collects the values
``catalog.py``         the name, type, labels and help text of every metric
``health.py``          ``GET /readyz``
``view.py``            the components that these three report on
``sd_notify.py``       systemd readiness, status and watchdog
``stats.py``           owns the runtime statistics below
``requests.py``        counts, latencies and errors of client requests
``histograms.py``      latency histograms
``timing.py``          latencies of the log, the state machine and fsync
``stalls.py``          the longest event-loop stall
``round_trips.py``     round-trip times to the other members
``elections.py``       leader changes
``apply_lag.py``       whether applying keeps up with the leader's commit index
``apply_stall.py``     detects that this node has stopped applying entries
``timeout_advice.py``  warns if the election timeout does not suit the network
=====================  =============================================================================
"""
