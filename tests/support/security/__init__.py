"""Certificates and issuers, shared by several test directories."""
