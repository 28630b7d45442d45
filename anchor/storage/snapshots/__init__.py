"""Snapshots on disk. :mod:`anchor.node.snapshots` decides when to take and send them."""
