"""etcd's Watch service, on top of :mod:`anchor.node.watch`. Start at ``service.py``."""
