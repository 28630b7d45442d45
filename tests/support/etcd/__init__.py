"""Servers and clients of etcd's API, shared by several test directories."""
