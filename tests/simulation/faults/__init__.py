"""The faults and administrative operations that a plan can schedule."""
