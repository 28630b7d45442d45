"""The client side of the peer protocol.

``peer.py`` sends Raft messages to one member. It uses ``link.py``, which has the channels to that
member and its failure detector, and which forwarding and snapshot transfers share.
"""
