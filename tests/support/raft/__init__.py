"""Simulated Raft cores, disks and networks, shared by several test directories."""
