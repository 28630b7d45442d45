"""The diagnostics screen: one panel each for ``doctor``, ``du``, ``top``, ``slow`` and ``bench``.

``screen.py`` switches between the panels. ``panel.py`` fetches a route's document and scrolls, and
``panels.py`` chooses the lines of :mod:`anchor.reports` that each panel shows.
"""
