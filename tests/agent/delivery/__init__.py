"""Tests of the delivery of configuration."""
