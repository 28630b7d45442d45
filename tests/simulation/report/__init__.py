"""Shrinks a failing plan and renders its last events as text and SVG diagrams."""
