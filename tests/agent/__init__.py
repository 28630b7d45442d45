"""Tests of anchor.agent."""
