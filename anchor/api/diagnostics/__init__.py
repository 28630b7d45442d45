"""The routes of the diagnostics. :mod:`anchor.diagnostics` collects their data."""
