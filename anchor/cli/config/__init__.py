"""Defines the options and subcommands, and reads option values for :mod:`anchor.cli.parse`."""
