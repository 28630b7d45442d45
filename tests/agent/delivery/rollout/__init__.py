"""Tests of anchor.agent.delivery.rollout."""
