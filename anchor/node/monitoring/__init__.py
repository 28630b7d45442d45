"""What a node measures and says of itself.

==================  ================================================================================
``status.py``       ``GET /status``
``figures.py``      ``GET /metrics``
``health.py``       ``GET /readyz``
``standing.py``     tells systemd how the node is
``events.py``       ``GET /events``, and the log
``vitals.py``       owns all that measures: the files below
``requests.py``     reads and writes of clients: how many, how long, why they failed
``durations.py``    histograms
``timing.py``       how long log, state machine and disk take
``stalls.py``       the longest event-loop stall
``round_trips.py``  how long members take to answer
``elections.py``    changes of leader
``pursuit.py``      whether this node keeps up with the leader
``timeouts.py``     whether the election timeout suits the distances between the members
``digests.py``      compares the members' states: the node that differs stops
==================  ================================================================================
"""
