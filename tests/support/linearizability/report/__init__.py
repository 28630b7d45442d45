"""Renders violations as text, SVG and HTML."""
