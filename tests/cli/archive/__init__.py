"""Tests of the commands that read an archive."""
