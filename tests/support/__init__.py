"""Code that the tests of several packages share, with its own tests."""
