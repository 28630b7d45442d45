"""Transports on loopback, shared by several test directories."""
