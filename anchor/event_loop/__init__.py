"""Shares one gevent event loop fairly among a node's requests and background tasks."""
