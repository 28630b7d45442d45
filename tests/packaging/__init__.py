"""Tests of what users receive: ``anchor.pyz``, the image, the service, examples and documents."""
