"""The tests. Their directories mirror the packages; ``README.md`` describes the system tests."""
