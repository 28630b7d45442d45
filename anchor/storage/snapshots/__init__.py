"""Snapshots on disk. :mod:`anchor.node.snapshots` decides when to take and send them.

===============  ===================================================================================
``store.py``     creates, finds and deletes snapshots
``manifest.py``  a snapshot's metadata, and the size and checksum of each file
``staging.py``   collects the files of an incoming snapshot
===============  ===================================================================================
"""
