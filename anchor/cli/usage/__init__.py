"""The help texts and the manual."""
