"""Containers and their network, shared by several test directories."""
