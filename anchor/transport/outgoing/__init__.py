"""The client side of the peer protocol.

======================  ======================================================================
``peer.py``             sends Raft messages to one member
``link.py``             the channels to one member, and its failure detector
``link_log.py``         logs the state changes of a link
``channel.py``          method paths, gRPC channels and streams
``append_outbox.py``    splits, merges and deduplicates queued appends
``chunk_size.py``       adapts message sizes to a link's throughput
``forwarding.py``       forwards proposals and reads to the leader
``snapshot_sender.py``  sends a snapshot, and resumes it after failures
======================  ======================================================================
"""
