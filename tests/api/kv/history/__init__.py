"""Tests of the routes that query the history."""
