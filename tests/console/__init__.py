"""Tests of the web console, in headless Chromium against real clusters."""
