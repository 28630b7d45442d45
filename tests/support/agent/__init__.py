"""Hosts, instances and proxies, shared by several test directories."""
