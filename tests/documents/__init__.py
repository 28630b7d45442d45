"""Tests of the types of the JSON documents."""
