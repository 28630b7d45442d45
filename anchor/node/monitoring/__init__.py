"""What a node measures and says of itself.

==================  ================================================================================
``status.py``       ``GET /status``
``metrics.py``      ``GET /metrics``
``health.py``       ``GET /readyz``
``sd_notify.py``     tells systemd how the node is
``anchor/node/events.py``       ``GET /events``, and the log
``stats.py``       owns all that measures: the files below
``requests.py``     reads and writes of clients: how many, how long, why they failed
``histograms.py``    histograms
``timing.py``       how long log, state machine and disk take
``stalls.py``       the longest event-loop stall
``round_trips.py``  how long members take to answer
``elections.py``    changes of leader
``apply_lag.py``      whether this node keeps up with the leader
``timeout_advice.py``     whether the election timeout suits the distances between the members
``anchor/node/membership/corruption_check.py``      compares the members' states: the node that differs stops
==================  ================================================================================
"""
