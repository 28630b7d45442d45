"""Delivers applied changes to watchers, for both the HTTP and the etcd API.

==================  ================================================================================
``fan_out.py``      sends each change to the synced watchers, encoded once per group
``unsynced.py``     replays the history to watchers that are behind, through a shared cache
``leader_loss.py``  cancels watches when the node has no leader or cannot apply entries
==================  ================================================================================
"""
