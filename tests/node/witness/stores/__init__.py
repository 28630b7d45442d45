"""Tests of the storage for a witness's record."""
