"""Bootstrap, membership changes, and detection of wiped, moved or rolled-back members."""
