"""Checks of watch events, write counts and lock guarantees at the end of a round."""
