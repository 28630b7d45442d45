"""Scripted runs for known hazards. ``scenario.py`` explains how to write one."""
