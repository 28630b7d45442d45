"""Checks that the README and the manual agree with the program."""
