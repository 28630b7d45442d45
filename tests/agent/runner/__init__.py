"""Tests of anchor.agent.runner."""
