"""Servers, stores and users, shared by several test directories."""
