"""Handlers for cluster administration and monitoring, one module per group of routes."""
