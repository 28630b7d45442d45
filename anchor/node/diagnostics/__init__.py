"""Collects the data of the diagnostics. The routes are in :mod:`anchor.api.diagnostics`."""
