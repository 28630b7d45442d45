"""Who belongs to the cluster, who leads it, and every change of either.

==================  ================================================================================
``membership.py``   where requests arrive, from operators and from other nodes
``coordinator.py``       one change at a time: finds the leader, and sees the change through
``probe.py``    which members answer at this moment
``add.py``    adds a member; also one that lost its disk
``auto_replace.py``    ``--replace-lost``: when a lost disk's place can be taken without a person
``remove.py``      removes a member, if the others are a quorum
``dead_members.py`` ``--remove-dead-after``: removes members that nobody has heard of for long
``joint_change.py``  makes a given list the members, in one change (joint consensus)
``promotion.py``    gives learners their vote once they have caught up
``leader_transfer.py``   hands leadership over
``anchor/node/bootstrap/join.py``      a new node asks its peers to be added
``anchor/node/bootstrap/expect.py``     ``--bootstrap-expect``: nodes that were started alike found one cluster
``anchor/node/bootstrap/initial_voters.py``    what a new cluster waits for; a restored node waits for all expected voters
``anchor/node/bootstrap/single_node.py``        a node without peers founds a cluster, unless it is missed in another one
``anchor/node/bootstrap/removal_check.py``    a node finds out that it was removed while it was down
``addresses.py``    members whose address is not what the configuration says
``anchor/node/bootstrap/stale_directory.py``     a node finds out that an older copy of its disk was put back
``protocol_version.py``     which protocol all members speak
``views.py``      the answers to ``GET /members`` and ``GET /leader``
==================  ================================================================================
"""
