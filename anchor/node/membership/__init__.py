"""Who belongs to the cluster, who leads it, and every change of either.

==================  ================================================================================
``membership.py``   where requests arrive, from operators and from other nodes
``change.py``       one change at a time: finds the leader, and sees the change through
``answering.py``    which members answer at this moment
``admission.py``    adds a member; also one that lost its disk
``lost_disk.py``    ``--replace-lost``: when a lost disk's place can be taken without a person
``removal.py``      removes a member, if the others are a quorum
``dead_members.py`` ``--remove-dead-after``: removes members that nobody has heard of for long
``replacement.py``  makes a given list the members, in one change (joint consensus)
``promotion.py``    gives learners their vote once they have caught up
``leadership.py``   hands leadership over
``joining.py``      a new node asks its peers to be added
``founding.py``     ``--bootstrap-expect``: nodes that were started alike found one cluster
``bootstrap.py``    what a new cluster waits for; a restored node waits for all expected voters
``alone.py``        a node without peers founds a cluster, unless it is missed in another one
``departure.py``    a node finds out that it was removed while it was down
``addresses.py``    members whose address is not what the configuration says
``old_copy.py``     a node finds out that an older copy of its disk was put back
``versions.py``     which protocol all members speak
``members.py``      the answers to ``GET /members`` and ``GET /leader``
==================  ================================================================================
"""
