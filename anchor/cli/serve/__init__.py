"""Runs a node: in this process, in a local cluster, or as a systemd service."""
