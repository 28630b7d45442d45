"""The pytest plugins that select, order, seed and report the tests."""
