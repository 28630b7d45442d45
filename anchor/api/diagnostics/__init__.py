"""The routes of the diagnostics. :mod:`anchor.node.diagnostics` collects their data."""
