"""The core with a witness."""
