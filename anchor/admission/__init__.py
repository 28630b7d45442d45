"""Admission control: decides when a node starts a client's request, and which ones it refuses.

A node that starts every request on arrival finishes all of them late. So it runs only enough
requests for full batches. The others wait unparsed, where a refusal costs little and certainly has
no effect. All APIs share one ``AdmissionControl``.

A protocol adapter's duties, in order
=====================================

1. Call ``try_start`` for each request, and run the request if that returns True.
2. Otherwise call ``enqueue``. The callback tells the adapter to run or to refuse the request.
3. Call ``release`` when a request that was started ends, or begins to wait indefinitely.

Renewals of leases bypass all this, and so do the messages between members.

=================  =================================================================================
``control.py``     runs the policy on the event loop
``policy.py``      decides which requests run, wait or are refused; it has no clock
``limit.py``       sets the number of running requests
``timeouts.py``    learns from lost requests how long their clients wait
``fair_queue.py``  the waiting requests, among which clients take turns
``priorities.py``  says which requests go first
``refusals.py``    counts refusals by client, for the log, ``doctor`` and ``/metrics``
=================  =================================================================================
"""
