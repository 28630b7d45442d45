"""Tests of the OpenAPI document, and of real nodes against it."""
