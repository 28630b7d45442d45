"""Delivers applied changes to watchers, for both the HTTP and the etcd API."""
