"""Tests of anchor.delivery.rollout."""
