"""Load generators, checkers and fault injection for real clusters."""
