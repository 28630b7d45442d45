"""The free-space reserve, the quota, and reclaiming disk space. ``manager.py`` runs the rest."""
