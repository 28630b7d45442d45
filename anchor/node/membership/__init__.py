"""Cluster membership and leadership transfer. :mod:`anchor.node.bootstrap` covers joining.

=======================  ===========================================================================
``membership.py``        entry point for requests from operators and peers
``coordinator.py``       finds the leader and commits one configuration change at a time
``add.py``               adds a member, or replaces one that lost its disk
``auto_replace.py``      ``--replace-lost``: when a lost disk can be replaced without an operator
``promotion.py``         promotes learners that have caught up
``remove.py``            removes a member if the rest keep a quorum
``dead_members.py``      ``--remove-dead-after``: removes members that have long been unreachable
``joint_change.py``      replaces the whole member list in one change (joint consensus)
``leader_transfer.py``   transfers leadership
``addresses.py``         members whose address has changed
``protocol_version.py``  negotiates the cluster's protocol version
``corruption_check.py``  compares state digests; a member that has diverged stops
``probe.py``             checks which members are reachable right now
``views.py``             the bodies of ``GET /members`` and ``GET /leader``
=======================  ===========================================================================
"""
