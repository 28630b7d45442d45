"""Makes many hosts apply a change in turns."""
