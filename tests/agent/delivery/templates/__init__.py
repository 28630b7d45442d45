"""Tests of ``anchor.agent.delivery.templates``."""
