"""Defines the shared options, and reads option values for :mod:`anchor.cli.parse`."""
