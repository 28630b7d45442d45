"""Detectors of faults that Raft notices late or not at all. A false alarm is always safe.

========================  ==========================================================================
``failure_detection.py``  whether a silent leader or follower is gone, or merely slow
``black_holes.py``        a node whose heartbeats arrive, but whose entries do not
``one_way_paths.py``      a leader that reaches its followers, although they cannot connect to it
========================  ==========================================================================
"""
