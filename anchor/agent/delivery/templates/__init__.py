"""Renders keys and services with Jinja2 templates."""
